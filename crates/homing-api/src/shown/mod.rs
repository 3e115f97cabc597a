//! Decides what a log, list, page, API or model is shown of a service's variables, arguments and URL.
//!
//! ```text
//! given   npx -y @acme/mcp --api-key k3y     https://acme.example/mcp?key=k3y&read_only=true
//! Owner   npx -y @acme/mcp --api-key …       https://acme.example/mcp?key=…&read_only=true
//! Others  npx …                              https://acme.example/…
//! ```
//! [`target`] decides, and [`Secrets`] finds what it hides in other text. The values of variables
//! are never shown.

mod shapes;
mod spellings;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use self::shapes::{is_name, is_path, is_plain, is_random, is_switch};
use crate::exposures::Target;
use crate::hint::shell_quote;

pub use self::shapes::{is_credential, is_secret, is_secret_name};

/// Stands for what is not shown.
pub const HIDDEN: &str = "…";
/// A shorter secret would be found in ordinary words.
const SECRET_BYTES_MIN: usize = 4;
/// A shorter value under an ordinary name, such as `debug`, counts as a setting.
const VALUE_BYTES_MIN: usize = 8;

/// Who sees a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The agent's owner, who needs to tell services apart, and sees what is plainly no secret.
    Owner,
    /// Whoever reads a log, page or report. Any word could be a password, so they see only the
    /// program or the host.
    Others,
}

/// Returns a target as `reader` is shown it.
#[must_use]
pub fn target(target: &Target, reader: Reader) -> Target {
    Secrets::default().hide_target(target, reader)
}

/// Does the same for a URL of any scheme, which need not be valid.
#[must_use]
pub fn url(text: &str, reader: Reader) -> String {
    Secrets::default().hide_url(text, reader)
}

/// Does the same for the arguments of a command.
#[must_use]
pub fn arguments(words: &[String], reader: Reader) -> Vec<String> {
    Secrets::default().hide_arguments(words, reader)
}

/// Returns whether nothing has been left out of a target.
#[must_use]
pub fn is_whole(target: &Target) -> bool {
    let words = match target {
        Target::Url { url } => std::slice::from_ref(url),
        Target::Command { argv, .. } => argv.as_slice(),
        _ => return true,
    };
    words.iter().flat_map(|it| it.split(['=', '/', ':', '@', '?', '&'])).all(|it| it != HIDDEN)
}

/// Quotes a word for a shell, unless only [`HIDDEN`] would need that.
#[must_use]
pub fn quote(word: &str) -> String {
    let plain = word.replace(HIDDEN, "x");
    if shell_quote(&plain) == plain { word.to_owned() } else { shell_quote(word) }
}

/// The secret values of one service, longest first.
#[derive(Clone, Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the secrets in a target and in the variables that it is given.
    pub fn of<'a>(
        target: &Target,
        variables: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let mut secrets = Self::default();
        secrets.hide_target(target, Reader::Owner);
        for (name, value) in variables {
            secrets.hide_variable(name, value);
        }
        secrets.0.sort_by_key(|secret| (Reverse(secret.len()), secret.clone()));
        secrets.0.dedup();
        secrets
    }

    /// Returns `text`, such as a server's output, with [`HIDDEN`] in place of each secret.
    #[must_use]
    pub fn blank(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }

    /// Returns each secret in each of its spellings.
    #[must_use]
    pub fn values(&self) -> &[String] {
        &self.0
    }

    /// Notes a secret in each of its spellings. Output is searched a line at a time.
    fn hide(&mut self, secret: &str) -> String {
        for line in secret.lines().map(str::trim).filter(|it| it.len() >= SECRET_BYTES_MIN) {
            self.0.extend(spellings::of(line));
        }
        HIDDEN.to_owned()
    }

    fn hide_target(&mut self, target: &Target, reader: Reader) -> Target {
        match target {
            Target::Url { url } => Target::Url { url: self.hide_url(url, reader) },
            Target::Command { argv, cwd } => {
                let mut shown: Vec<_> = argv.iter().take(1).map(|it| program(it)).collect();
                shown.extend(self.hide_arguments(argv.get(1..).unwrap_or_default(), reader));
                Target::Command { argv: shown, cwd: cwd.clone() }
            }
            other => other.clone(),
        }
    }

    fn hide_arguments(&mut self, words: &[String], reader: Reader) -> Vec<String> {
        if reader == Reader::Others {
            return words.iter().take(1).map(|_| HIDDEN.to_owned()).collect();
        }
        let previous = std::iter::once("").chain(words.iter().map(String::as_str));
        previous.zip(words).map(|(previous, word)| self.hide_argument(previous, word)).collect()
    }

    fn hide_argument(&mut self, previous: &str, word: &str) -> String {
        if announces_secret(previous) && !word.starts_with("--") && !is_path(word) {
            self.search_text(word);
            return self.hide(word);
        }
        // Base64 ends in `=` too.
        let is_assignment =
            |(name, value): &(&str, &str)| is_name(name) && !value.trim_matches('=').is_empty();
        match word.split_once('=').filter(is_assignment) {
            Some((flag, value)) if flag.starts_with('-') && !value.starts_with('-') => {
                format!("{flag}={}", self.hide_argument(flag, value))
            }
            Some((name, value)) => format!("{name}={}", self.hide_variable(name, value)),
            None if is_plain(word) && !shapes::may_be_password(previous, word) => word.to_owned(),
            None if word.contains(|c: char| c.is_whitespace() || c == '"') => {
                self.search_text(word);
                HIDDEN.to_owned()
            }
            None if word.contains("://") => self.hide_url(word, Reader::Owner),
            None => {
                self.search_text(word);
                self.hide(word)
            }
        }
    }

    fn hide_variable(&mut self, name: &str, value: &str) -> String {
        // An error about a missing file is of no use without its path.
        if !is_path(value) && !is_switch(value) {
            self.search_text(value);
            if is_secret_name(name) || value.len() >= VALUE_BYTES_MIN {
                self.hide(value);
            }
        }
        HIDDEN.to_owned()
    }

    /// Notes the credentials in a script, a header or JSON. Its other words may be error messages.
    fn search_text(&mut self, text: &str) {
        let mut is_announced = false;
        let unquoted = text.replace(['"', '\''], "");
        let words = unquoted.split(|c: char| c.is_whitespace() || ",;{}()".contains(c));
        for word in words.filter(|word| !word.is_empty()) {
            let (name, value) = word.split_once(['=', ':']).unwrap_or(("", word));
            let is_named = is_name(name) && is_secret_name(name) && !name.ends_with("Error");
            let is_scheme = ["bearer", "basic"].iter().any(|it| value.eq_ignore_ascii_case(it));
            if word.contains("://") {
                self.hide_url(word, Reader::Owner);
            } else if (is_announced || is_named || is_random(value))
                && !is_scheme
                && !is_path(value)
            {
                self.hide(value);
            }
            is_announced = is_scheme || announces_secret(word) || (is_named && value.is_empty());
        }
    }

    fn hide_url(&mut self, text: &str, reader: Reader) -> String {
        let Some((scheme, rest)) = text.split_once("://") else { return self.hide(text) };
        let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));

        // An unescaped `/` in a password makes its first part look like a port.
        let may_be_password = host.contains(':') && rest.replace("/@", "").contains('@');
        if (may_be_password && !scheme.starts_with("http")) || !shapes::is_host(host) {
            return format!("{scheme}://{}", self.hide(text));
        }

        // A user name without a password may itself be a token.
        let login = match login.split_once(':') {
            _ if login.is_empty() => String::new(),
            Some((user, password))
                if reader == Reader::Owner && !password.is_empty() && is_plain(user) =>
            {
                format!("{user}:{}@", self.hide(password))
            }
            Some((user, password)) => {
                self.hide(if password.is_empty() { user } else { password }) + "@"
            }
            None if reader == Reader::Owner && is_plain(login) => format!("{login}@"),
            None => self.hide(login) + "@",
        };

        // A path can hold a secret of any shape, so others see none of it.
        let rest = match reader {
            Reader::Others if rest.len() > 1 => format!("/{HIDDEN}"),
            _ => self.hide_path_and_query(rest),
        };
        format!("{scheme}://{login}{host}{rest}")
    }

    fn hide_path_and_query(&mut self, text: &str) -> String {
        let (path, query) = text.split_at(text.find(['?', '#', ';']).unwrap_or(text.len()));
        let segment = |it: &str| if is_random(it) { self.hide(it) } else { it.to_owned() };
        let path = path.split('/').map(segment).collect::<Vec<_>>().join("/");
        let Some((mark, query)) = query.split_at_checked(1) else { return path };
        let pairs: Vec<_> = query.split('&').map(|pair| self.hide_parameter(pair)).collect();
        format!("{path}{mark}{}", pairs.join("&"))
    }

    fn hide_parameter(&mut self, pair: &str) -> String {
        let named = pair.split_once('=').filter(|(name, _)| !is_random(name));
        let (name, value) = named.unwrap_or(("", pair));
        if is_switch(value) {
            return pair.to_owned();
        }
        if is_credential(name, value) {
            self.hide(value);
            for (_, decoded) in ::url::form_urlencoded::parse(pair.as_bytes()) {
                self.hide(&decoded);
            }
        }
        format!("{}{HIDDEN}", &pair[..pair.len() - value.len()])
    }
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// Returns a command's first word, which by mistake may be `NAME=VALUE` or the whole command.
#[must_use]
pub fn program(word: &str) -> String {
    match word.find(['=', ' ']) {
        Some(end) if !is_path(word) => format!("{}{HIDDEN}", &word[..=end]),
        _ => word.to_owned(),
    }
}

/// Returns whether a word is a flag such as `--api-key`, which a secret follows.
fn announces_secret(word: &str) -> bool {
    word.starts_with('-') && is_name(word) && !word.starts_with("--no-") && is_secret_name(word)
}
