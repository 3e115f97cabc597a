//! The two things that an agent can join a fleet with: a token or a join code.

use homing_api::{ApiError, Code};
use homing_home::home::Home;
use homing_types::fleet::{Ledger, Token};

use crate::oidc::application::Application;
use crate::oidc::code::JoinCode;
use crate::startup::{STAGED_FILE, parse_token, stage, write_for_daemon};

/// What an agent is given to join a fleet with.
#[derive(Clone, Debug)]
pub enum Credential {
    /// An invitation with its secret.
    Token(Box<Token>),
    /// A join code, which needs an OIDC token.
    Code(Box<Application>),
}

impl Credential {
    /// Parses a token, or a join code that an OIDC token may follow.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        if text.contains(JoinCode::PREFIX) {
            Application::parse(text).map(|code| Self::Code(code.into()))
        } else {
            parse_token(text).map(|token| Self::Token(token.into()))
        }
    }

    /// Gives a join code the OIDC token that this process's variables name.
    pub(crate) fn with_environment(self) -> Self {
        match self {
            Self::Code(code) => Self::Code(code.with_environment().into()),
            token => token,
        }
    }

    /// Returns the part of the fleet's ledger that it carries.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        match self {
            Self::Token(token) => token.ledger(),
            Self::Code(application) => application.code.ledger(),
        }
    }

    /// Works like [`stage`].
    pub fn stage(&self, home: &Home) -> Result<(), ApiError> {
        match self {
            Self::Token(token) => stage(home, token),
            Self::Code(code) => write_for_daemon(home, STAGED_FILE, &code.to_secret_text()),
        }
    }

    pub(crate) fn into_token(self) -> Result<Token, ApiError> {
        match self {
            Self::Token(token) => Ok(*token),
            Self::Code(_) => {
                Err(ApiError::new(Code::Usage, "a join code is not an invitation token"))
            }
        }
    }
}
