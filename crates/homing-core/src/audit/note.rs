//! Signed notes (C2SP signed-note): a text, an empty line, and one line per signature.
//!
//! ```text
//! <text, ends in a newline>
//!
//! — <key name> base64(key ID (4 bytes) ‖ signature)
//! key ID = SHA-256(name ‖ 0x0a ‖ type ‖ public key)[..4]      type 0x01 Ed25519, 0x04 cosignature/v1
//! vkey   = name+hex(key ID)+base64(type ‖ public key)
//! ```

use std::fmt;
use std::str::FromStr;

use data_encoding::{BASE64, HEXLOWER};
use homing_types::Signature;
use homing_types::derived::{DerivedKey, DerivedPublic};
use sha2::{Digest, Sha256};

use super::limits::{NOTE_BYTES_MAX, NOTE_SIGNATURES_MAX};

const DASH: &str = "\u{2014} ";

/// The signature type of a note key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyType {
    /// A log's signature over the text.
    Ed25519 = 0x01,
    /// A witness's signature over a time and the text (C2SP tlog-cosignature).
    CosignatureV1 = 0x04,
}

/// A named verifier key (vkey), written as `name+id+base64`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoteKey {
    /// The key's name, without white space or `+`.
    pub name: String,
    /// The signature type.
    pub kind: KeyType,
    /// The Ed25519 public key.
    pub key: DerivedPublic,
}

impl NoteKey {
    /// Creates a key, or returns `None` if the name is invalid.
    #[must_use]
    pub fn new(name: &str, kind: KeyType, key: DerivedPublic) -> Option<Self> {
        is_name(name).then(|| Self { name: name.into(), kind, key })
    }

    /// Returns the key ID used in signature lines.
    #[must_use]
    pub fn id(&self) -> [u8; 4] {
        let hash = Sha256::new().chain_update(&self.name).chain_update([0x0a, self.kind as u8]);
        let hash = hash.chain_update(self.key.0).finalize();
        [hash[0], hash[1], hash[2], hash[3]]
    }
}

fn is_name(name: &str) -> bool {
    let bad = |c: char| c.is_whitespace() || c.is_control() || c == '+';
    !name.is_empty() && name.len() <= 256 && !name.contains(bad)
}

impl fmt::Display for NoteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut key = vec![self.kind as u8];
        key.extend(self.key.0);
        write!(f, "{}+{}+{}", self.name, HEXLOWER.encode(&self.id()), BASE64.encode(&key))
    }
}

impl FromStr for NoteKey {
    type Err = NoteError;

    fn from_str(text: &str) -> Result<Self, NoteError> {
        let mut parts = text.splitn(3, '+');
        let (name, id, key) = (parts.next(), parts.next(), parts.next());
        let bytes = key.and_then(|key| BASE64.decode(key.as_bytes()).ok()).ok_or(NoteError::Key)?;
        let kind = match bytes.first() {
            Some(0x01) => KeyType::Ed25519,
            Some(0x04) => KeyType::CosignatureV1,
            _ => return Err(NoteError::Key),
        };
        let key = DerivedPublic(bytes[1..].try_into().map_err(|_| NoteError::Key)?);
        let key = Self::new(name.unwrap_or_default(), kind, key).ok_or(NoteError::Key)?;
        let same = id.is_some_and(|id| id == HEXLOWER.encode(&key.id()));
        if same { Ok(key) } else { Err(NoteError::Key) }
    }
}

/// A derived key and the name it uses to sign notes.
#[derive(Clone, Debug)]
pub struct NoteSigner {
    secret: DerivedKey,
    key: NoteKey,
}

impl NoteSigner {
    /// Creates a signer, or returns `None` if the name is invalid.
    #[must_use]
    pub fn new(name: &str, kind: KeyType, secret: DerivedKey) -> Option<Self> {
        Some(Self { key: NoteKey::new(name, kind, secret.public())?, secret })
    }

    /// Returns the verifier key.
    #[must_use]
    pub fn key(&self) -> &NoteKey {
        &self.key
    }

    /// Signs `message`, placing `prefix` between the key ID and the signature.
    pub(super) fn line(&self, prefix: &[u8], message: &[u8]) -> NoteSignature {
        let mut bytes = prefix.to_vec();
        bytes.extend(self.secret.sign(message).0);
        NoteSignature { name: self.key.name.clone(), id: self.key.id(), bytes }
    }
}

/// One signature line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteSignature {
    /// Name of the key.
    pub name: String,
    /// ID of the key.
    pub id: [u8; 4],
    /// The bytes after the key ID.
    pub bytes: Vec<u8>,
}

impl NoteSignature {
    /// Reads one line, without its newline.
    ///
    /// # Errors
    /// [`NoteError::Line`].
    pub fn parse(line: &str) -> Result<Self, NoteError> {
        let rest = line.strip_prefix(DASH).ok_or(NoteError::Line)?;
        let (name, signature) = rest.split_once(' ').ok_or(NoteError::Line)?;
        let bytes = BASE64.decode(signature.as_bytes()).map_err(|_| NoteError::Line)?;
        let (id, bytes) = bytes.split_first_chunk::<4>().ok_or(NoteError::Line)?;
        if !is_name(name) || bytes.is_empty() {
            return Err(NoteError::Line);
        }
        Ok(Self { name: name.into(), id: *id, bytes: bytes.to_vec() })
    }

    /// Returns whether the line has the name and ID of `key`.
    #[must_use]
    pub fn is_by(&self, key: &NoteKey) -> bool {
        self.name == key.name && self.id == key.id()
    }
}

impl fmt::Display for NoteSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = self.id.to_vec();
        bytes.extend(&self.bytes);
        writeln!(f, "{DASH}{} {}", self.name, BASE64.encode(&bytes))
    }
}

/// A text with signatures, untrusted until [`SignedNote::verify`] succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedNote {
    /// The text, with its last newline.
    pub text: String,
    /// Up to 32 signature lines.
    pub signatures: Vec<NoteSignature>,
}

impl SignedNote {
    /// Signs `text` with a [`KeyType::Ed25519`] key.
    ///
    /// # Panics
    /// If `text` does not end in a newline.
    #[must_use]
    pub fn sign(text: String, signer: &NoteSigner) -> Self {
        assert!(text.ends_with('\n'), "a note's text must end in a newline");
        let signature = signer.line(&[], text.as_bytes());
        Self { text, signatures: vec![signature] }
    }

    /// Reads a note.
    ///
    /// # Errors
    /// [`NoteError`].
    pub fn parse(note: &str) -> Result<Self, NoteError> {
        if note.len() > NOTE_BYTES_MAX {
            return Err(NoteError::TooLong { len: note.len() });
        }
        if note.chars().any(|c| c.is_ascii_control() && c != '\n') {
            return Err(NoteError::Control);
        }
        let (text, lines) = note.rsplit_once("\n\n").ok_or(NoteError::NoSignatures)?;
        let lines = lines.strip_suffix('\n').ok_or(NoteError::Line)?;
        let signatures: Vec<_> =
            lines.split('\n').map(NoteSignature::parse).collect::<Result<_, _>>()?;
        if signatures.len() > NOTE_SIGNATURES_MAX {
            return Err(NoteError::TooMany { len: signatures.len() });
        }
        Ok(Self { text: format!("{text}\n"), signatures })
    }

    /// Checks that `key` (of type [`KeyType::Ed25519`]) signed the text.
    ///
    /// # Errors
    /// [`NoteError::Unsigned`] if the signature is missing, [`NoteError::Signature`] if invalid.
    pub fn verify(&self, key: &NoteKey) -> Result<(), NoteError> {
        let mut lines = self.signatures.iter().filter(|line| line.is_by(key)).peekable();
        if lines.peek().is_none() {
            return Err(NoteError::Unsigned { key: key.name.clone() });
        }
        let good = |line: &NoteSignature| {
            let signature = <[u8; 64]>::try_from(&line.bytes[..]).ok().map(Signature);
            signature.is_some_and(|s| key.key.verifies(self.text.as_bytes(), &s))
        };
        if lines.all(good) { Ok(()) } else { Err(NoteError::Signature { key: key.name.clone() }) }
    }
}

impl fmt::Display for SignedNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        self.signatures.iter().try_for_each(|line| write!(f, "{line}"))
    }
}

/// An error from parsing or verifying a note.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// The note is too long.
    #[error("the note has {len} bytes; the limit is {NOTE_BYTES_MAX}")]
    TooLong {
        /// Bytes found.
        len: usize,
    },
    /// The note contains a control character.
    #[error("the note contains control characters")]
    Control,
    /// No empty line before signatures.
    #[error("the note must end with an empty line followed by signatures")]
    NoSignatures,
    /// A malformed signature line.
    #[error("a signature line is not \"\u{2014} <name> <base64>\"")]
    Line,
    /// The note has too many signatures.
    #[error("the note has {len} signatures; the limit is {NOTE_SIGNATURES_MAX}")]
    TooMany {
        /// Lines found.
        len: usize,
    },
    /// A malformed verifier key.
    #[error("expected an Ed25519 verifier key: \"<name>+<id>+<base64>\" with a matching ID")]
    Key,
    /// The expected key has not signed the note.
    #[error("not signed by {key}")]
    Unsigned {
        /// The key's name.
        key: String,
    },
    /// The expected key's signature is invalid.
    #[error("the signature of {key} does not match the text")]
    Signature {
        /// The key's name.
        key: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_signed_is_read_and_any_changed_character_is_refused() {
        let secret = DerivedKey::from_seed([3; 32]);
        let signer = NoteSigner::new("example.com/log", KeyType::Ed25519, secret).unwrap();
        let note = SignedNote::sign("one\n\ntwo\n".into(), &signer);
        let text = note.to_string();
        let read = SignedNote::parse(&text).unwrap();
        assert_eq!(read, note);
        read.verify(signer.key()).unwrap();
        let key: NoteKey = signer.key().to_string().parse().unwrap();
        assert_eq!(&key, signer.key());
        for (at, _) in text.char_indices() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            let Ok(bad) = String::from_utf8(bytes) else { continue };
            let refused = SignedNote::parse(&bad).and_then(|note| note.verify(&key));
            assert!(refused.is_err(), "byte {at} was flipped");
        }
    }
}
