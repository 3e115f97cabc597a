//! The kinds of secrets, in words for their owner.

use homing_api::{ApiError, Code};

/// Why something must not leave. The text follows its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Secret {
    #[error("holds a private key")]
    Key,
    #[error("holds a key backup")]
    Backup,
    #[error("holds a fleet token")]
    Token,
    #[error("holds the key of a reference")]
    Delegation,
    #[error("holds the ticket of a shared service")]
    Share,
    #[error("holds the key of a header file")]
    HeaderFile,
    #[error("holds the variables of a service")]
    Variables,
    #[error("is an agent's home")]
    Home,
    #[error("is a private part of an agent's home")]
    State,
    #[error("is an agent's local API, which gives full control of that agent")]
    Socket,
}

impl Secret {
    /// Returns the error for `what`, which cannot be `done`, such as `sent`.
    #[must_use]
    pub fn refusal(self, what: &str, done: &str) -> ApiError {
        let hint = match self {
            Self::Home | Self::State => "copy what peers need to another folder, and name that",
            Self::Socket => "to let a peer manage this agent, grant it console-admin",
            _ => "to hand it over on purpose, encrypt it first, or copy it with scp",
        };
        ApiError::new(Code::Usage, format!("{what} cannot be {done}"))
            .why(format!("it {self}"))
            .hint(hint)
    }
}
