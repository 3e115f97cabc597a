//! Card signatures: detached JWS (RFC 7515) over canonical JSON, as in A2A 1.0 §8.4.
//!
//! ```text
//! signatures[]: { protected: base64url {"alg","typ","kid","jku"?}, signature: base64url, header? }
//! kid = did:key:z6Mk… or the node ID  ──► that identity's key; with a record: the record's and no other
//! the same with homing_certificate    ──► a working key, which signs for the certificate's root
//! kid = anything else                 ──► a JWK set of the card's own origin (`jku`), fetched guarded
//! ```
//! `EdDSA`/`Ed25519` (RFC 8037, RFC 9864) and `ES256` (RFC 7518 §3.4) are supported. Embedded keys
//! (`jwk`, `x5c`) and the unprotected `header` prove nothing and are ignored. ES256 uses `ring`,
//! which TLS already requires.

use data_encoding::BASE64URL_NOPAD;
use homing_types::{
    Certificate, Generation, IdentityKey, NodeId, PublicKey, Record, Signature, jws,
};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::jwks::{Jwk, VerifyingKey};
use super::limits::{PROTECTED_CHARS_MAX, SIGNATURES_MAX};
use super::{Card, CardError, canonical, did_key, text_of};

/// The protected header parameter with a working key's certificate, in base64url.
const CERTIFICATE: &str = "homing_certificate";

/// The keys that may sign a card.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// The key of the identity whose record refers to the card.
    pub identity: Option<PublicKey>,
    /// The first generation of that identity's keys that does not count as stolen.
    pub epoch: Generation,
    /// The keys of the card's own origin, and that origin.
    pub origin: Option<(String, Vec<Jwk>)>,
}

impl Keys {
    /// Accepts only the identity's key.
    #[must_use]
    pub fn of_identity(key: PublicKey) -> Self {
        Self { identity: Some(key), ..Self::default() }
    }

    /// Accepts the keys of the record's identity, except those that it shows to be stolen.
    #[must_use]
    pub fn of_record(record: &Record) -> Self {
        Self { epoch: record.epoch(), ..Self::of_identity(record.public_key) }
    }
}

/// The signer of a card.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Signer {
    /// An identity, which must match the record if there is one.
    Identity(NodeId),
    /// The web origin that serves the card.
    Origin(String),
}

/// The result of checking a card's signatures; the best result among them applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "status")]
pub enum Verdict {
    /// A signature is valid.
    Verified {
        /// The signer of a card.
        by: Signer,
        /// The key ID.
        kid: String,
    },
    /// The card has no signatures.
    Unsigned,
    /// A signature is malformed, or does not match although its key is known.
    Invalid {
        /// A description of the problem.
        why: String,
    },
    /// No signature uses a known key.
    UnknownKey {
        /// The key ID.
        kid: String,
        /// The reason it is unknown.
        why: String,
    },
}

impl Verdict {
    /// Returns `verified`, `unsigned`, `invalid` or `unknown_key`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Verified { .. } => "verified",
            Self::Unsigned => "unsigned",
            Self::Invalid { .. } => "invalid",
            Self::UnknownKey { .. } => "unknown_key",
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Verified { by: Signer::Identity(_), .. } => 4,
            Self::Verified { .. } => 3,
            Self::Invalid { .. } => 2,
            Self::UnknownKey { .. } => 1,
            Self::Unsigned => 0,
        }
    }
}

/// Checks the signatures of a card.
#[must_use]
pub fn check(card: &Card, keys: &Keys) -> Verdict {
    let list = card.signatures();
    if list.is_empty() && card.fields().get("signatures").is_some_and(|v| !v.is_array()) {
        return invalid("signatures is not a list");
    }
    let payloads = canonical::payloads(card);
    let verdicts = list.iter().take(SIGNATURES_MAX).map(|s| check_one(s, &payloads, keys));
    verdicts.max_by_key(Verdict::rank).unwrap_or(Verdict::Unsigned)
}

/// Returns whether `identity` has signed the card, but only with keys before `generation`.
#[must_use]
pub fn predates(card: &Card, identity: PublicKey, generation: Generation) -> bool {
    let is_signed_since = |epoch| {
        matches!(
            check(card, &Keys { epoch, ..Keys::of_identity(identity) }),
            Verdict::Verified { .. }
        )
    };
    generation > Generation::ROOT
        && !is_signed_since(generation)
        && is_signed_since(Generation::ROOT)
}

/// Returns the signatures' `jku` URLs; only those on the card's own origin may be fetched.
#[must_use]
pub fn key_urls(card: &Card) -> Vec<String> {
    let signatures = card.signatures().iter().take(SIGNATURES_MAX).filter_map(Value::as_object);
    let headers = signatures.filter_map(|s| header_of(text_of(s, "protected")).ok());
    let mut urls: Vec<_> =
        headers.map(|h| text_of(&h, "jku").to_owned()).filter(|url| !url.is_empty()).collect();
    urls.sort();
    urls.dedup();
    urls
}

fn check_one(signature: &Value, payloads: &[Vec<u8>], keys: &Keys) -> Verdict {
    let Some(parts) = signature.as_object() else {
        return invalid("a signature must be an object");
    };
    let protected = text_of(parts, "protected");
    let header = match header_of(protected) {
        Ok(header) => header,
        Err(why) => return invalid(why),
    };

    // Extensions can change what a signature means, so they cannot be ignored (RFC 7515 §4.1.11).
    if header.contains_key("crit") || header.contains_key("b64") {
        return invalid("it requires unsupported extensions (crit, b64)");
    }

    // Both supported algorithms make 64 bytes. Another length may be valid in one that we lack.
    let Ok(bytes) = BASE64URL_NOPAD.decode(text_of(parts, "signature").as_bytes()) else {
        return invalid("signature is not base64url");
    };
    let Ok(bytes) = <[u8; 64]>::try_from(bytes) else {
        return unknown(&header, "unsupported algorithm: the signature is not 64 bytes long");
    };

    let certificate = match certificate_of(&header) {
        Ok(certificate) => certificate,
        Err(why) => return invalid(why),
    };
    let (by, key) = match key_of(&header, certificate.as_ref(), keys) {
        Ok(found) => found,
        Err(why) => return unknown(&header, &why),
    };
    if matches!(by, Signer::Identity(_)) && Generation::of(certificate.as_ref()) < keys.epoch {
        return invalid("its key was reported stolen; the agent must publish the card again");
    }

    // The signer chooses `alg`, so it counts only if it fits the key.
    let good = match (text_of(&header, "alg"), &key) {
        ("EdDSA" | "Ed25519", VerifyingKey::Ed25519(key)) => {
            let signature = Signature(bytes);
            payloads.iter().any(|p| jws::verify(key, protected, p, &signature))
        }
        ("ES256", VerifyingKey::P256(point)) => {
            let algorithm = &ring::signature::ECDSA_P256_SHA256_FIXED;
            let key = ring::signature::UnparsedPublicKey::new(algorithm, &point[..]);
            payloads.iter().any(|p| key.verify(&jws::signing_input(protected, p), &bytes).is_ok())
        }
        ("EdDSA" | "Ed25519" | "ES256", _) => return invalid("alg does not match the key type"),
        _ => return unknown(&header, "only EdDSA and ES256 are supported"),
    };
    match good {
        true => Verdict::Verified { by, kid: shown(text_of(&header, "kid")) },
        false => invalid("the signature does not match the card"),
    }
}

/// Verifies the header's certificate, if it has one, and that it is for the key in `kid`.
fn certificate_of(header: &Map<String, Value>) -> Result<Option<Certificate>, &'static str> {
    if !header.contains_key(CERTIFICATE) {
        return Ok(None);
    }
    let bytes = BASE64URL_NOPAD.decode(text_of(header, CERTIFICATE).as_bytes()).unwrap_or_default();
    let certificate =
        Certificate::verify(&bytes).map_err(|_| "the key's certificate is invalid")?;
    let working = certificate.working_key_of(&certificate.root());
    if working.is_none() || working != did_key::decode(text_of(header, "kid")) {
        return Err("the certificate is for another key than kid");
    }
    Ok(Some(certificate))
}

/// Finds the signer and key that a header refers to.
fn key_of(
    header: &Map<String, Value>,
    certificate: Option<&Certificate>,
    keys: &Keys,
) -> Result<(Signer, VerifyingKey), String> {
    let kid = text_of(header, "kid");
    let by_node_id = keys.identity.filter(|key| kid.parse() == Ok(key.node_id()));
    if let Some(key) = did_key::decode(kid).or(by_node_id) {
        let root = certificate.map_or(key, Certificate::root);
        if keys.identity.is_some_and(|identity| identity != root) {
            return Err("the key belongs to a different identity than the record".into());
        }
        return Ok((Signer::Identity(root.node_id()), VerifyingKey::Ed25519(key)));
    }
    let Some((origin, set)) = &keys.origin else {
        return Err("the key belongs to neither this identity nor the card's origin".into());
    };
    match set.iter().find(|jwk| jwk.kid == kid) {
        Some(jwk) => Ok((Signer::Origin(origin.clone()), jwk.key.clone())),
        None => Err(format!("{origin} publishes no such key")),
    }
}

fn header_of(protected: &str) -> Result<Map<String, Value>, &'static str> {
    if protected.len() > PROTECTED_CHARS_MAX {
        return Err("protected is too long");
    }
    let bytes =
        BASE64URL_NOPAD.decode(protected.as_bytes()).map_err(|_| "protected is not base64url")?;
    match super::json::read(&bytes) {
        Ok(Value::Object(header)) => Ok(header),
        _ => Err("protected is not a JSON object with distinct keys"),
    }
}

/// Signs a card, replacing earlier signatures by the same identity and keeping all others.
///
/// # Errors
/// [`CardError::TooLong`] if the signed card exceeds the size limit.
pub fn sign(card: &Card, key: &IdentityKey) -> Result<Card, CardError> {
    let kid = did_key::encode(&key.signing_key());
    let mut header = json!({ "alg": "EdDSA", "typ": "JOSE", "kid": kid });
    if let Some(certificate) = key.certificate() {
        header[CERTIFICATE] = BASE64URL_NOPAD.encode(certificate.bytes()).into();
    }
    let protected = BASE64URL_NOPAD.encode(&canonical::jcs(&header));

    let mut payloads = vec![canonical::payload(card)];
    // The official SDKs drop empty values that the specification keeps, so they need their own signature.
    if canonical::unknown_fields(card).is_empty() {
        payloads.push(canonical::sdk_payload(card));
        payloads.dedup();
    }

    // An earlier signature may name this identity by a certificate's root, its key or its node ID.
    let node_id = key.node_id().to_string();
    let is_ours = |s: &Value| {
        let header = header_of(s.get("protected").and_then(Value::as_str).unwrap_or_default());
        header.is_ok_and(|h| {
            let kid = text_of(&h, "kid");
            let root = certificate_of(&h).ok().flatten().map(|certificate| certificate.root());
            root.or_else(|| did_key::decode(kid)) == Some(key.public()) || kid == node_id
        })
    };

    let ours = payloads.iter().map(|payload| {
        let signature = jws::sign(key, &protected, payload).expect("the header is base64url");
        json!({ "protected": protected, "signature": BASE64URL_NOPAD.encode(&signature.0) })
    });
    let list = ours.chain(card.signatures().iter().filter(|s| !is_ours(s)).cloned()).collect();

    let mut fields = card.fields().clone();
    fields.insert("signatures".to_owned(), Value::Array(list));
    let mut text = serde_json::to_string_pretty(&fields).expect("JSON values serialise");
    text.push('\n');
    Card::parse(text.as_bytes())
}

fn invalid(why: &str) -> Verdict {
    Verdict::Invalid { why: why.to_owned() }
}

fn unknown(header: &Map<String, Value>, why: &str) -> Verdict {
    Verdict::UnknownKey { kid: shown(text_of(header, "kid")), why: why.to_owned() }
}

/// Truncates a key ID and removes control characters for display.
fn shown(kid: &str) -> String {
    kid.chars().filter(|c| !c.is_control()).take(128).collect()
}
