//! A join code together with the place of the workload's OIDC token.

use std::fmt;
use std::path::PathBuf;

use homing_api::{ApiError, Code};
use homing_os::{pasted, text_file};
use zeroize::Zeroizing;

use super::code::JoinCode;
use super::limits::TOKEN_BYTES_MAX;

/// The variable that holds an OIDC token; [`TOKEN_FILE_VARIABLE`] takes precedence.
pub const TOKEN_VARIABLE: &str = "HOMING_OIDC_TOKEN";
/// The variable that holds the path of a file with an OIDC token.
pub const TOKEN_FILE_VARIABLE: &str = "HOMING_OIDC_TOKEN_FILE";

/// What a workload applies with. A member needs no token to restart, so it is read only on demand.
#[derive(Clone)]
pub struct Application {
    /// The join code.
    pub code: JoinCode,
    pub(super) token: Option<Zeroizing<String>>,
    pub(super) file: Option<PathBuf>,
}

impl Application {
    /// Parses a join code, which white space and an OIDC token may follow.
    pub(crate) fn parse(text: &str) -> Result<Self, ApiError> {
        let words = text.trim_start_matches('\u{feff}').split_whitespace();
        let words = words.map(|word| word.trim_matches(['"', '\'']));
        // The full stop of a sentence does not make its last word an OIDC token.
        let (token, code): (Vec<_>, Vec<_>) =
            words.partition(|word| word.trim_end_matches('.').contains('.'));
        let token = token.first().map(|token| Zeroizing::new((*token).to_owned()));
        Ok(Self {
            code: pasted::parse::<JoinCode>(&code.join(" "), JoinCode::PREFIX)?,
            token,
            file: None,
        })
    }

    /// Adds the token that this process's variables give.
    pub(crate) fn with_environment(self) -> Self {
        let value = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
        let token = self.token.or_else(|| value(TOKEN_VARIABLE).map(Zeroizing::new));
        Self { token, file: value(TOKEN_FILE_VARIABLE).map(PathBuf::from), ..self }
    }

    /// Returns the code and the current token as text, for a daemon that may lack the variables.
    #[must_use]
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let token = self.token().unwrap_or_default();
        Zeroizing::new(format!("{} {}", self.code, token.as_str()))
    }

    /// Reads the token. Errors never repeat it.
    pub(super) fn token(&self) -> Result<Zeroizing<String>, ApiError> {
        let read =
            |path: &PathBuf| text_file::read(path, 2 * TOKEN_BYTES_MAX as u64).map(Zeroizing::new);
        let text = match (self.file.as_ref().map(read), &self.token) {
            (Some(Ok(text)), _) => text,
            (_, Some(text)) => text.clone(),
            (Some(Err(error)), None) => return Err(ApiError::from(&error)),
            (None, None) => return Err(self.unusable("a join code needs an OIDC token")),
        };
        let token = text.trim().trim_matches('"');
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_jwt = token.split('.').count() == 3 && token.bytes().all(is_allowed);
        if !is_jwt || token.len() > TOKEN_BYTES_MAX {
            return Err(self.unusable("the OIDC token is invalid").why(format!(
                "it must be a JWT: three parts with dots between them, of at most {TOKEN_BYTES_MAX} bytes"
            )));
        }
        Ok(Zeroizing::new(token.to_owned()))
    }

    fn unusable(&self, message: &str) -> ApiError {
        ApiError::new(Code::Usage, message).hint(format!(
            "set {TOKEN_FILE_VARIABLE} to a file with a token for the rule's audience (by default \
             homing:{}), or {TOKEN_VARIABLE} to the token itself",
            self.code.ledger().id()
        ))
    }
}

impl fmt::Debug for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Application").field("file", &self.file).finish_non_exhaustive()
    }
}
