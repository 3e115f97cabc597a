//! Encrypts a note so that only its receiver can tell who it is from or for.
//!
//! ```text
//! one-time Ed25519 key [32] | ChaCha20-Poly1305(length u16 | note | zeros)
//! ```
//! The receiver's signing key is used for X25519, because peers know no other key of it that outlasts
//! a restart. <https://eprint.iacr.org/2021/509> proves this joint use secure.

use ed25519_dalek::{SigningKey, VerifyingKey};
use homing_types::{IdentityKey, PublicKey};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};

/// Notes are padded to a multiple of this, so that a length identifies nobody. One block fits into
/// an Ethernet frame.
const BLOCK_BYTES: usize = 1_280;

pub(super) fn seal(to: &PublicKey, note: &[u8]) -> Option<Vec<u8>> {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).ok()?;
    let secret = SigningKey::from_bytes(&seed);
    let one_time = secret.verifying_key().to_bytes();
    let mut text = u16::try_from(note.len()).ok()?.to_be_bytes().to_vec();
    text.extend_from_slice(note);
    text.resize(text.len().next_multiple_of(BLOCK_BYTES), 0);
    let cipher = cipher(&agree(&secret, &to.0)?, &one_time, to)?;
    cipher.seal_in_place_append_tag(nonce(), Aad::empty(), &mut text).ok()?;
    Some([one_time.as_slice(), text.as_slice()].concat())
}

/// Returns the note, if it is for `key`.
pub(super) fn open(key: &IdentityKey, sealed: &[u8]) -> Option<Vec<u8>> {
    let (one_time, text) = sealed.split_first_chunk::<32>()?;
    let secret = SigningKey::from_bytes(&key.to_secret_seed());
    let cipher = cipher(&agree(&secret, one_time)?, one_time, &key.signing_key())?;
    let mut text = text.to_vec();
    let plain = cipher.open_in_place(nonce(), Aad::empty(), &mut text).ok()?;
    let (length, rest) = plain.split_first_chunk::<2>()?;
    rest.get(..usize::from(u16::from_be_bytes(*length))).map(<[u8]>::to_vec)
}

fn agree(secret: &SigningKey, public: &[u8; 32]) -> Option<[u8; 32]> {
    let public = VerifyingKey::from_bytes(public).ok().filter(|key| !key.is_weak())?;
    Some(public.to_montgomery().mul_clamped(secret.to_scalar_bytes()).to_bytes())
}

fn cipher(shared: &[u8; 32], one_time: &[u8; 32], to: &PublicKey) -> Option<LessSafeKey> {
    let extracted = Salt::new(HKDF_SHA256, b"homing lan seal v1").extract(shared);
    let info = [one_time.as_slice(), to.0.as_slice()];
    let key = UnboundKey::from(extracted.expand(&info, &CHACHA20_POLY1305).ok()?);
    Some(LessSafeKey::new(key))
}

/// Each key encrypts one note.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_receiver_opens_a_note_and_only_an_intact_one() {
        let [receiver, other] = [1, 2].map(|n| IdentityKey::from_seed([n; 32]));
        let sealed = seal(&receiver.public(), b"note").unwrap();
        assert_eq!(open(&receiver, &sealed).unwrap(), b"note");
        assert_eq!(open(&other, &sealed), None);
        for at in (0..sealed.len()).step_by(31) {
            let mut changed = sealed.clone();
            changed[at] ^= 0x80;
            assert_eq!(open(&receiver, &changed), None);
            assert_eq!(open(&receiver, &sealed[..at]), None);
        }
    }

    #[test]
    fn two_notes_for_one_receiver_have_only_their_length_in_common() {
        let to = IdentityKey::from_seed([1; 32]).public();
        let (short, long) = (seal(&to, &[0; 9]).unwrap(), seal(&to, &[0; 900]).unwrap());
        assert_eq!(short.len(), long.len());
        assert!(short.chunks(8).zip(long.chunks(8)).all(|(a, b)| a != b));
    }
}
