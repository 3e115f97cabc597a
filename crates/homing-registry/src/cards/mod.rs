//! Agent cards: the A2A documents in which agents describe themselves.
//!
//! ```text
//! bytes ──Card::parse──► Card ─┬─► Listing::of        search terms
//!                              ├─► signature::check   JWS over canonical JSON
//!                              └─► lint               errors and warnings
//! Fetcher ─┬─► https URL in the record ──► resolve, check every address, connect
//!          └─► path in the record ───────► GET through the agent's tunnel, service "card"
//! ```
//! Cards of A2A 1.0 (§4.4, §8) and 0.3 (§5.5) are supported. They are stored and served byte for
//! byte, including unknown fields, because the record contains their SHA-256.

pub mod agents;
pub mod canonical;
pub mod did_key;
pub mod fetch;
pub mod guard;
mod json;
pub mod jwks;
pub mod limits;
pub mod lint;
pub mod signature;
pub mod target;
pub mod wire;

pub use fetch::{FetchError, FetchedDocument, Fetcher, FetcherConfig};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use self::limits::{CARD_BYTES_MAX, INTERFACES_MAX};

/// The well-known path of a card (A2A 1.0 §8.2, RFC 8615).
pub const WELL_KNOWN_PATH: &str = "/.well-known/agent-card.json";
/// The well-known path before A2A 0.3.
pub const WELL_KNOWN_PATH_OLD: &str = "/.well-known/agent.json";
/// The service that serves an agent's card through its tunnel.
pub const CARD_SERVICE: &str = "card";
/// The card extension whose `params` control the registry listing (`docs/reference/registry.md`).
pub const LISTING_URI: &str = "urn:homing:listing:1";

/// Which specification a card follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// A2A 1.0: `supportedInterfaces`.
    V1,
    /// A2A 0.3: `url`.
    V03,
}

/// An endpoint at which an agent is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interface<'c> {
    /// The address, as written in the card.
    pub url: &'c str,
    /// The protocol binding, such as `JSONRPC`, `GRPC` or `HTTP+JSON`.
    pub binding: &'c str,
}

impl Interface<'_> {
    /// Parses the address. For gRPC, A2A 1.0 §4.4.6 prescribes `hostname:port` without a scheme.
    ///
    /// # Errors
    /// If it is neither that nor an absolute URL.
    pub fn address(&self) -> Result<url::Url, url::ParseError> {
        if self.binding == "GRPC" && !self.url.contains('/') {
            return format!("grpc://{}", self.url).parse();
        }
        self.url.parse()
    }

    /// Returns whether the URL has a loopback or wildcard host, which other machines cannot reach.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let Ok(url) = self.address() else { return false };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
        match host.parse::<std::net::IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
            Err(_) => host.rsplit('.').next() == Some("localhost"),
        }
    }
}

/// A parsed card together with its original bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct Card {
    bytes: Vec<u8>,
    sha256: [u8; 32],
    fields: Map<String, Value>,
    dialect: Dialect,
}

impl Card {
    /// Parses a card, requiring only the fields that a registry needs; [`lint`] checks the rest.
    ///
    /// # Errors
    /// [`CardError`] if the input is too large, is invalid or ambiguous JSON, or lacks those
    /// fields.
    pub fn parse(bytes: &[u8]) -> Result<Self, CardError> {
        if bytes.len() > CARD_BYTES_MAX {
            return Err(CardError::TooLong { len: bytes.len(), max: CARD_BYTES_MAX });
        }
        if homing_types::text::has_mark(bytes) {
            let why = "a published card must be UTF-8 without a byte-order mark".to_owned();
            return Err(CardError::Json { why, line: 1, column: 1 });
        }
        let value = json::read(bytes).map_err(|e| CardError::of_json(&e))?;
        let Value::Object(fields) = value else { return Err(CardError::NoObject) };
        match fields.get("name") {
            Some(Value::String(name)) if !name.trim().is_empty() => {}
            _ => return Err(CardError::Field { pointer: "/name", expected: "a non-empty string" }),
        }
        let dialect = if fields.get("supportedInterfaces").is_some_and(Value::is_array) {
            Dialect::V1
        } else if fields.get("url").is_some_and(Value::is_string) {
            Dialect::V03
        } else {
            let expected = "a list (A2A 1.0), or a string at /url (A2A 0.3)";
            return Err(CardError::Field { pointer: "/supportedInterfaces", expected });
        };
        let sha256 = Sha256::digest(bytes).into();
        Ok(Self { bytes: bytes.to_vec(), sha256, fields, dialect })
    }

    /// Returns the original bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the SHA-256 of [`Card::bytes`], as it appears in the record.
    #[must_use]
    pub fn sha256(&self) -> [u8; 32] {
        self.sha256
    }

    /// Returns all fields, including unknown ones.
    #[must_use]
    pub fn fields(&self) -> &Map<String, Value> {
        &self.fields
    }

    /// Returns the A2A version that the card follows.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Returns the agent's display name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.text("name")
    }

    /// Returns the description, or an empty string.
    #[must_use]
    pub fn description(&self) -> &str {
        self.text("description")
    }

    /// Returns the agent's version; empty if there is none.
    #[must_use]
    pub fn version(&self) -> &str {
        self.text("version")
    }

    /// Returns the interfaces in order of preference (1.0 §8.3.1; 0.3 §5.6).
    #[must_use]
    pub fn interfaces(&self) -> Vec<Interface<'_>> {
        let mut found = Vec::new();
        if self.dialect == Dialect::V03 {
            let binding = match self.text("preferredTransport") {
                "" => "JSONRPC",
                binding => binding,
            };
            found.push(Interface { url: self.text("url"), binding });
        }
        let (list, binding) = match self.dialect {
            Dialect::V1 => ("supportedInterfaces", "protocolBinding"),
            Dialect::V03 => ("additionalInterfaces", "transport"),
        };
        for item in self.list(list).iter().filter_map(Value::as_object) {
            let one = Interface { url: text_of(item, "url"), binding: text_of(item, binding) };
            if !one.url.is_empty() && !one.binding.is_empty() && !found.contains(&one) {
                found.push(one);
            }
        }
        found.truncate(INTERFACES_MAX);
        found
    }

    /// Returns the skills as written.
    pub fn skills(&self) -> impl Iterator<Item = &Map<String, Value>> {
        self.list("skills").iter().filter_map(Value::as_object)
    }

    /// Returns the signatures as written (§4.4.7).
    #[must_use]
    pub fn signatures(&self) -> &[Value] {
        self.list("signatures")
    }

    /// Returns the `params` of its first [`LISTING_URI`] extension (1.0 §4.4.4).
    #[must_use]
    pub fn listing_params(&self) -> Option<&Map<String, Value>> {
        self.extension_params(LISTING_URI)
    }

    /// Returns the unverified owner proof in base64url.
    #[must_use]
    pub fn owner_proof(&self) -> Option<&str> {
        self.listing_params()?.get("owner_proof")?.as_str()
    }

    fn extension_params(&self, uri: &str) -> Option<&Map<String, Value>> {
        let list = self.fields.get("capabilities")?.get("extensions")?.as_array()?;
        list.iter().find(|extension| extension["uri"] == uri)?.get("params")?.as_object()
    }

    fn text(&self, key: &str) -> &str {
        text_of(&self.fields, key)
    }

    fn list(&self, key: &str) -> &[Value] {
        self.fields.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }
}

/// Returns a string field, or an empty string if it is missing or has another type.
pub(crate) fn text_of<'c>(fields: &'c Map<String, Value>, key: &str) -> &'c str {
    fields.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// The reason why a card is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CardError {
    /// The document exceeds the size limit for cards.
    #[error("the card has {len} bytes; the limit is {max}")]
    TooLong {
        /// The card's size, in bytes.
        len: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The JSON is invalid, has duplicate keys or exceeds a limit.
    #[error("{why} (line {line}, column {column})")]
    Json {
        /// A description of the problem.
        why: String,
        /// The line, counted from 1.
        line: usize,
        /// The column, counted from 1.
        column: usize,
    },
    /// The top-level value is not an object.
    #[error("the card must be a JSON object")]
    NoObject,
    /// An essential field is missing or has the wrong type.
    #[error("{pointer}: expected {expected}")]
    Field {
        /// JSON pointer (RFC 6901).
        pointer: &'static str,
        /// A description of the expected value.
        expected: &'static str,
    },
}

impl CardError {
    fn of_json(error: &serde_json::Error) -> Self {
        let text = error.to_string();
        let why = text.split(" at line ").next().unwrap_or_default().to_owned();
        Self::Json { why, line: error.line(), column: error.column() }
    }
}
