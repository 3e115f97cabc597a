//! The format of `identity.json`, which holds an agent's key.
//!
//! ```json
//! {"schema":"homing.identity/v1","type":"ed25519","node_id":"3a91…","address":"fd3a:…",
//!  "public_key":"<64 hex>","secret_key":"<64 hex>"}
//! ```
//! `node_id` and `address` are included for readability. A file is rejected if any field does not
//! match the secret key.
//!
//! A working key has the schema `homing.identity/v2`, which adds the member `working`. `secret_key`
//! is then the working key's, and the other fields describe the root.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zeroize::{Zeroize, Zeroizing};

use crate::address::Address;
use crate::certificate::Certificate;
use crate::key::{Credentials, IdentityKey, PublicKey, parse_hex_32};
use crate::node_id::NodeId;
use crate::secrets::{Secret, Secrets};

/// The schema of an unprotected identity.
pub const IDENTITY_SCHEMA: &str = "homing.identity/v1";
/// The schema of a working key.
pub const WORKING_SCHEMA: &str = "homing.identity/v2";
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
    #[serde(skip_serializing_if = "Option::is_none")]
    working: Option<Working>,
}

/// [`Credentials`] in hexadecimal digits.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Working {
    certificate: String,
    derived_secret: String,
    reference_secret: String,
    former_secrets: Vec<String>,
}

impl Working {
    fn of(credentials: &Credentials) -> Self {
        let hex = |secret: &Secret| HEXLOWER.encode(secret.0.as_slice());
        Self {
            certificate: HEXLOWER.encode(credentials.certificate.bytes()),
            derived_secret: hex(&credentials.secrets.derived),
            reference_secret: hex(&credentials.secrets.references),
            former_secrets: credentials.former.iter().map(hex).collect(),
        }
    }

    /// Makes `key` a working key, if the certificate is for it.
    fn certify(&self, key: IdentityKey) -> Result<IdentityKey, IdentityError> {
        let secret = |hex: &String| {
            Ok(Secret(Zeroizing::new(parse_hex_32(hex).ok_or(IdentityError::Fields)?)))
        };
        let bytes = HEXLOWER_PERMISSIVE.decode(self.certificate.as_bytes()).unwrap_or_default();
        let certificate = Certificate::verify(&bytes).map_err(|_| IdentityError::Certificate)?;
        if certificate.working_key_of(&certificate.root()) != Some(key.signing_key()) {
            return Err(IdentityError::Swapped { what: "certificate" });
        }
        let secrets = Secrets {
            derived: secret(&self.derived_secret)?,
            references: secret(&self.reference_secret)?,
        };
        let former = self.former_secrets.iter().map(secret).collect::<Result<_, _>>()?;
        Ok(key.with_credentials(Credentials { certificate, secrets, former }))
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.derived_secret.zeroize();
        self.reference_secret.zeroize();
        self.former_secrets.zeroize();
    }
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
        schema: key.certificate().map_or(IDENTITY_SCHEMA, |_| WORKING_SCHEMA).into(),
        kind: "ed25519".into(),
        node_id: key.node_id(),
        address: Address::of(&key.node_id()),
        public_key: key.public(),
        secret_key: HEXLOWER.encode(&key.to_secret_seed()),
        working: key.credentials().map(Working::of),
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

    // The schema and the type are read first, so that a file of another kind is reported as such,
    // and not as one with wrong fields.
    let head = read_head(text)?;
    let word = |value: &Option<Value>| {
        let text = value.as_ref().and_then(Value::as_str).unwrap_or("none");
        text.chars().take(64).collect::<String>()
    };
    if ![IDENTITY_SCHEMA, WORKING_SCHEMA].contains(&word(&head.schema).as_str()) {
        return Err(IdentityError::Schema { got: word(&head.schema) });
    }
    if word(&head.kind) != "ed25519" {
        return Err(IdentityError::Type { got: word(&head.kind) });
    }

    // The parser's own message could quote the secret, so it is dropped.
    let file: IdentityFile = serde_json::from_str(text).map_err(|_| IdentityError::Fields)?;
    let seed = parse_hex_32(&file.secret_key).ok_or(IdentityError::Secret)?;
    let key = match (&file.working, file.schema.as_str()) {
        (None, IDENTITY_SCHEMA) => IdentityKey::from_seed(seed),
        (Some(working), WORKING_SCHEMA) => working.certify(IdentityKey::from_seed(seed))?,
        _ => return Err(IdentityError::Fields),
    };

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
    #[error("its schema is {got:?}, expected {IDENTITY_SCHEMA:?} or {WORKING_SCHEMA:?}")]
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
    /// The certificate of a working key is malformed or forged.
    #[error("the working key's certificate is damaged")]
    Certificate,
    /// A field does not match the secret key.
    #[error("{what} does not match secret_key")]
    Swapped {
        /// The field that does not match the secret key.
        what: &'static str,
    },
}
