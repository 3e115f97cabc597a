//! The format of `identity.json`, which holds an agent's key.
//!
//! ```json
//! {"schema":"homing.identity/v1","type":"ed25519","node_id":"3a91…","address":"fd3a:…",
//!  "public_key":"<64 hex>","secret_key":"<64 hex>"}
//! ```
//! `node_id` and `address` are included for readability. A file is rejected if any field does not
//! match the secret key.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zeroize::Zeroize;

use crate::address::Address;
use crate::key::{IdentityKey, PublicKey, parse_hex_32};
use crate::node_id::NodeId;

/// The schema this version writes.
pub const IDENTITY_SCHEMA: &str = "homing.identity/v1";
/// Maximum size of an identity file; a typical one is about 400 bytes.
pub const IDENTITY_FILE_BYTES_MAX: u64 = 4_096;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    schema: String,
    #[serde(rename = "type")]
    kind: String,
    node_id: NodeId,
    address: Address,
    public_key: PublicKey,
    secret_key: String,
}

impl Drop for IdentityFile {
    fn drop(&mut self) {
        self.secret_key.zeroize();
    }
}

/// Serialises `key` as `identity.json`, including the secret.
#[must_use]
pub fn to_json(key: &IdentityKey) -> String {
    let file = IdentityFile {
        schema: IDENTITY_SCHEMA.into(),
        kind: "ed25519".into(),
        node_id: key.node_id(),
        address: Address::of(&key.node_id()),
        public_key: key.public(),
        secret_key: data_encoding::HEXLOWER.encode(&key.to_secret_seed()),
    };
    serde_json::to_string_pretty(&file).expect("plain strings serialise") + "\n"
}

/// Parses the contents of `identity.json`.
///
/// # Errors
/// Returns [`IdentityError`], which never includes the secret.
pub fn from_json(text: &str) -> Result<IdentityKey, IdentityError> {
    if text.trim().is_empty() {
        return Err(IdentityError::Empty);
    }
    let head = read_head(text)?;
    let word = |value: &Option<Value>| {
        let text = value.as_ref().and_then(Value::as_str).unwrap_or("none");
        text.chars().take(64).collect::<String>()
    };
    if word(&head.schema) != IDENTITY_SCHEMA {
        return Err(IdentityError::Schema { got: word(&head.schema) });
    }
    if word(&head.kind) != "ed25519" {
        return Err(IdentityError::Type { got: word(&head.kind) });
    }
    let file: IdentityFile = serde_json::from_str(text).map_err(|_| IdentityError::Fields)?;
    let seed = parse_hex_32(&file.secret_key).ok_or(IdentityError::Secret)?;
    let key = IdentityKey::from_seed(seed);
    if key.public() != file.public_key {
        return Err(IdentityError::Swapped { what: "public_key" });
    }
    if key.node_id() != file.node_id {
        return Err(IdentityError::Swapped { what: "node_id" });
    }
    if Address::of(&key.node_id()) != file.address {
        return Err(IdentityError::Swapped { what: "address" });
    }
    Ok(key)
}

/// The schema and key type, parsed without copying the secret.
#[derive(Deserialize, Default)]
struct Head {
    schema: Option<Value>,
    #[serde(rename = "type")]
    kind: Option<Value>,
}

fn read_head(text: &str) -> Result<Head, IdentityError> {
    serde_json::from_str::<IgnoredAny>(text)
        .map_err(|e| IdentityError::Syntax { line: e.line(), column: e.column() })?;
    if !text.trim_start().starts_with('{') {
        // An array would be read as a struct, field by field.
        return Ok(Head::default());
    }
    serde_json::from_str(text).map_err(|_| IdentityError::Fields)
}

/// An error parsing an identity file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The file is empty, usually because of a full disk or an interrupted copy.
    #[error("the file is empty")]
    Empty,
    /// The file is not valid JSON, usually because it is truncated.
    #[error("not valid JSON at line {line}, column {column}: the file is truncated or damaged")]
    Syntax {
        /// The line number, starting at 1.
        line: usize,
        /// The column number, starting at 1.
        column: usize,
    },
    /// The JSON has a different schema.
    #[error("its schema is {got:?}, expected {IDENTITY_SCHEMA:?}")]
    Schema {
        /// The value found in the file.
        got: String,
    },
    /// The key is not an Ed25519 key.
    #[error("unsupported key type {got:?}, expected \"ed25519\"")]
    Type {
        /// The value found in the file.
        got: String,
    },
    /// A field is missing, unknown, repeated or of the wrong form.
    #[error("a field is missing, unknown, duplicated or malformed")]
    Fields,
    /// The secret is not 64 hexadecimal digits.
    #[error("secret_key is not 64 hexadecimal digits")]
    Secret,
    /// A field does not match the secret key.
    #[error("{what} does not match secret_key")]
    Swapped {
        /// The field that does not match the secret key.
        what: &'static str,
    },
}
