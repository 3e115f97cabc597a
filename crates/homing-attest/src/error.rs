//! The reasons why evidence does not verify.

use std::fmt::Display;

use homing_types::Wall;

use crate::limits::TEXT_CHARS_MAX;

/// The reason why evidence or collateral was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each message documents its variant and fields")]
pub enum VerifyError {
    #[error("invalid {what}: {reason}")]
    Malformed { what: &'static str, reason: String },
    #[error("the signature on {what} is invalid")]
    Signature { what: String },
    #[error("the certificate chain ends at \"{subject}\", which is not a trusted root")]
    UntrustedRoot { subject: String },
    #[error("{what} is valid from {from} to {until}, not at {now}")]
    Validity { what: String, from: Wall, until: Wall, now: Wall },
    #[error("{what} has been revoked")]
    Revoked { what: String },
    #[error("collateral is missing: {what}")]
    MissingCollateral { what: String },
    #[error("{what} is valid from {from} to {until}, not at {now}")]
    StaleCollateral { what: String, from: Wall, until: Wall, now: Wall },
    #[error("{reason}")]
    Rejected { reason: String },
}

impl VerifyError {
    /// Reports input that cannot be parsed.
    pub fn malformed(what: &'static str, reason: impl Display) -> Self {
        Self::Malformed { what, reason: printable(&reason.to_string()) }
    }

    /// Reports well-formed evidence that fails a check.
    pub fn rejected(reason: impl Display) -> Self {
        Self::Rejected { reason: printable(&reason.to_string()) }
    }

    /// Returns whether current collateral could change the result.
    #[must_use]
    pub fn needs_collateral(&self) -> bool {
        matches!(self, Self::MissingCollateral { .. } | Self::StaleCollateral { .. })
    }
}

/// Reduces untrusted text to one short line of ASCII.
pub(crate) fn printable(text: &str) -> String {
    let visible = |c: char| if c.is_ascii_graphic() { c } else { ' ' };
    text.trim().chars().take(TEXT_CHARS_MAX).map(visible).collect()
}
