//! Checkpoints (C2SP tlog-checkpoint) and cosignatures (C2SP tlog-cosignature, cosignature/v1).
//!
//! ```text
//! <origin>\n<size>\n<base64 root>\n[extension lines]        the text that the log signs
//! cosignature/v1\ntime <s>\n<text>                          what a witness signs; its line holds
//!                                                           key ID (4) ‖ time in s (8, big endian) ‖ signature (64)
//! ```

use homing_types::Signature;

use super::note::{KeyType, NoteError, NoteKey, NoteSignature, NoteSigner, SignedNote};
use super::tree::Hash;

/// The state of a log at one size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The origin line that identifies the log.
    pub origin: String,
    /// The number of entries.
    pub size: u64,
    /// The root of the tree of these entries.
    pub root: Hash,
    /// Optional extension lines, which Homing never writes.
    pub extensions: Vec<String>,
}

impl Checkpoint {
    /// Creates a checkpoint without extensions.
    #[must_use]
    pub fn new(origin: &str, size: u64, root: Hash) -> Self {
        Self { origin: origin.into(), size, root, extensions: Vec::new() }
    }

    /// Returns the text that is signed.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{}\n{}\n{}\n", self.origin, self.size, self.root.base64());
        for line in &self.extensions {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    /// Reads the text of a checkpoint. Nothing is verified.
    ///
    /// # Errors
    /// [`CheckpointError::Shape`].
    pub fn parse(text: &str) -> Result<Self, CheckpointError> {
        let shape = CheckpointError::Shape;
        let mut lines = text.strip_suffix('\n').ok_or(shape("missing final newline"))?.split('\n');
        let origin = lines.next().filter(|line| !line.is_empty()).ok_or(shape("no origin"))?;
        let size =
            lines.next().and_then(decimal).ok_or(shape("the size is not a decimal number"))?;
        let root = lines.next().and_then(Hash::from_base64);
        let root = root.ok_or(shape("the root is not 32 bytes in base64"))?;
        let extensions: Vec<String> = lines.map(str::to_owned).collect();
        if extensions.iter().any(String::is_empty) {
            return Err(shape("an extension line is empty"));
        }
        Ok(Self { origin: origin.into(), size, root, extensions })
    }

    /// Signs the checkpoint with the log's key.
    #[must_use]
    pub fn sign(&self, log: &NoteSigner) -> SignedNote {
        SignedNote::sign(self.text(), log)
    }

    /// Parses a checkpoint and verifies its origin and signature against the log's key.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub fn verify(note: &SignedNote, log: &NoteKey) -> Result<Self, CheckpointError> {
        let checkpoint = Self::parse(&note.text)?;
        if checkpoint.origin != log.name {
            let (got, expected) = (checkpoint.origin, log.name.clone());
            return Err(CheckpointError::Origin { got, expected });
        }
        note.verify(log)?;
        Ok(checkpoint)
    }
}

/// Parses a number without a sign or leading zeros.
pub(super) fn decimal(text: &str) -> Option<u64> {
    let plain = text == "0" || (text.starts_with(|c| ('1'..='9').contains(&c)));
    let digits = text.bytes().all(|b| b.is_ascii_digit());
    (plain && digits).then(|| text.parse().ok()).flatten()
}

/// A witness's statement that this was the largest consistent checkpoint it had seen at `time`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cosignature {
    /// The signing time, in Unix seconds.
    pub time: u64,
    /// The witness's key.
    pub key: NoteKey,
    /// Its signature line.
    pub line: NoteSignature,
}

impl Cosignature {
    /// Cosigns the text of a checkpoint. The caller has checked its consistency.
    #[must_use]
    pub fn sign(text: &str, cosigner: &NoteSigner, time: u64) -> Self {
        let line = cosigner.line(&time.to_be_bytes(), message(text, time).as_bytes());
        Self { time, key: cosigner.key().clone(), line }
    }

    /// Finds and verifies the cosignature by `key`, or returns `None` if the note has none.
    ///
    /// # Errors
    /// [`NoteError::Signature`].
    pub fn find(note: &SignedNote, key: &NoteKey) -> Result<Option<Self>, NoteError> {
        let line = note.signatures.iter().find(|line| line.is_by(key));
        line.map(|line| Self::verify(&note.text, line, key)).transpose()
    }

    /// Verifies a signature line against a checkpoint's text.
    ///
    /// # Errors
    /// [`NoteError::Signature`].
    pub fn verify(text: &str, line: &NoteSignature, key: &NoteKey) -> Result<Self, NoteError> {
        let wrong = || NoteError::Signature { key: key.name.clone() };
        let (time, signature) = line.bytes.split_first_chunk::<8>().ok_or_else(wrong)?;
        let time = u64::from_be_bytes(*time);
        let signature = Signature(<[u8; 64]>::try_from(signature).map_err(|_| wrong())?);
        let fits = key.kind == KeyType::CosignatureV1 && line.is_by(key) && time < 1 << 63;
        if !fits || !key.key.verifies(message(text, time).as_bytes(), &signature) {
            return Err(wrong());
        }
        Ok(Self { time, key: key.clone(), line: line.clone() })
    }
}

fn message(text: &str, time: u64) -> String {
    format!("cosignature/v1\ntime {time}\n{text}")
}

/// An error from parsing or verifying a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The text is malformed.
    #[error("not a checkpoint: {0}")]
    Shape(&'static str),
    /// The checkpoint belongs to a different log.
    #[error("the checkpoint belongs to log {got}, not {expected}")]
    Origin {
        /// The origin found.
        got: String,
        /// The log that was expected.
        expected: String,
    },
    /// The log's signature is missing or invalid.
    #[error(transparent)]
    Note(#[from] NoteError),
}

#[cfg(test)]
mod tests {
    use homing_types::derived::DerivedKey;

    use super::*;

    #[test]
    fn numbers_have_one_form() {
        for bad in ["", "00", "01", "+1", "-1", " 1", "1 ", "18446744073709551616", "a"] {
            assert_eq!(decimal(bad), None, "{bad}");
        }
        assert_eq!((decimal("0"), decimal("18446744073709551615")), (Some(0), Some(u64::MAX)));
    }

    #[test]
    fn a_cosignature_binds_text_and_time() {
        let log = DerivedKey::from_seed([1; 32]);
        let log = NoteSigner::new("example.com/log", KeyType::Ed25519, log).unwrap();
        let witness = DerivedKey::from_seed([2; 32]);
        let witness = NoteSigner::new("w.example/1", KeyType::CosignatureV1, witness).unwrap();
        let head = Checkpoint::new("example.com/log", 7, Hash::leaf(b"x"));
        let mut note = head.sign(&log);
        assert_eq!(Cosignature::find(&note, witness.key()).unwrap(), None);
        note.signatures.push(Cosignature::sign(&note.text, &witness, 1_700_000_000).line);
        let note = SignedNote::parse(&note.to_string()).unwrap();
        assert_eq!(Checkpoint::verify(&note, log.key()).unwrap(), head);
        let found = Cosignature::find(&note, witness.key()).unwrap().unwrap();
        assert_eq!(found.time, 1_700_000_000);
        let mut backdated = note.clone();
        backdated.signatures[1].bytes[7] ^= 1;
        assert!(Cosignature::find(&backdated, witness.key()).is_err());
    }
}
