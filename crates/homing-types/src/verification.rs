//! Checks Ed25519 signatures, for identity keys and derived keys alike.

use std::cell::RefCell;
use std::collections::BTreeSet;

use ed25519_dalek::VerifyingKey;
use sha2::{Digest, Sha256};

use crate::key::Signature;

/// How many valid signatures a thread caches. A full cache starts again.
const CACHE_MAX: usize = 1 << 16;

thread_local! {
    /// Digests of the key, signature and message of each successful check, if caching is on.
    static CACHE: RefCell<Option<BTreeSet<[u8; 32]>>> = const { RefCell::new(None) };
}

/// Makes this thread cache valid signatures from now on, starting with an empty cache even if it
/// had one. No result changes.
///
/// This is for simulations, in which hundreds of agents verify the same records on one thread.
pub fn cache_on_this_thread() {
    CACHE.set(Some(BTreeSet::new()));
}

/// Strictly verifies `signature` over `message`.
pub(crate) fn verifies(key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
    let check = || {
        let signature = ed25519_dalek::Signature::from_bytes(&signature.0);
        VerifyingKey::from_bytes(key)
            .is_ok_and(|key| key.verify_strict(message, &signature).is_ok())
    };
    CACHE.with_borrow_mut(|cache| {
        let Some(cache) = cache else { return check() };
        let hash = Sha256::new().chain_update(key).chain_update(signature.0).chain_update(message);
        let digest = hash.finalize().into();
        let is_valid = cache.contains(&digest) || check();
        if is_valid && cache.insert(digest) && cache.len() > CACHE_MAX {
            cache.clear();
        }
        is_valid
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IdentityKey;

    #[test]
    fn a_cached_signature_vouches_for_no_other_key_message_or_signature() {
        cache_on_this_thread();
        let [key, other] = [1, 2].map(|seed| IdentityKey::from_seed([seed; 32]));
        let (public, signature) = (key.public().0, key.sign(b"a"));
        for _ in 0..2 {
            assert!(verifies(&public, b"a", &signature));
            assert!(!verifies(&other.public().0, b"a", &signature));
            assert!(!verifies(&public, b"b", &signature));
            assert!(!verifies(&public, b"a", &other.sign(b"a")));
        }
        assert_eq!(CACHE.take().map(|cache| cache.len()), Some(1));
    }
}
