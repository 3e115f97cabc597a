//! Types for publishing and reading this agent's card.
//!
//! The card is passed as text, byte for byte, because the agent record contains its SHA-256.

use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};

/// The maximum size of a card, equal to the registry's limit.
pub const CARD_BYTES_MAX: usize = 256 * 1_024;

/// The request body of `POST /v1/card`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishCardRequest {
    /// The card's text; `None` withdraws the card.
    pub text: Option<String>,
    /// The card's public URL; `None` serves it only through this agent's tunnel.
    #[serde(default)]
    pub url: Option<String>,
}

/// The response to `GET /v1/card`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PublishedCard {
    /// The schema tag, `homing.card/v1`.
    pub schema: Schema<PublishedCard>,
    /// The location in the record: a URL, or a path in the tunnel.
    pub url: String,
    /// SHA-256 of `text`, 64 hexadecimal digits.
    pub sha256: String,
    /// The card exactly as published.
    pub text: String,
}

/// The location and digest of a card, as listed in an agent's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CardFacts {
    /// A URL, or the path through the agent's tunnel.
    pub url: String,
    /// SHA-256 of its bytes, 64 hexadecimal digits.
    pub sha256: String,
}

described!(PublishedCard => "homing.card/v1");
