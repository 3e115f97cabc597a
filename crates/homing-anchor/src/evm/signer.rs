//! Loads the paying account's key and signs EIP-1559 transactions.

use std::path::{Path, PathBuf};

use alloy_consensus::{SignableTransaction, TxEip1559, TxEnvelope};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Address, B256, Signature, hex};
use homing_types::with_causes;
use k256::ecdsa::SigningKey;
use zeroize::Zeroizing;

use crate::{AnchorError, Secret};

/// The location of an account's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file with 64 hexadecimal digits, mode 0600.
    File(PathBuf),
    /// A Web3 secret storage (version 3) file and a file with its passphrase, mode 0600.
    Keystore {
        /// The path of the keystore.
        path: PathBuf,
        /// The file that contains the passphrase.
        passphrase: PathBuf,
    },
}

/// An account's key.
#[derive(Clone)]
pub struct Account(SigningKey);

impl Account {
    /// Loads the key. Decrypting a keystore takes about a second by design. Errors never include
    /// file contents.
    ///
    /// # Errors
    /// [`AnchorError::Setting`].
    pub fn open(source: &KeySource) -> Result<Self, AnchorError> {
        let setting = |e: String| AnchorError::Setting(e);
        match source {
            KeySource::File(path) => {
                let secret = Secret::read(path).map_err(|e| setting(with_causes(&e)))?;
                let wrong = || {
                    setting(format!(
                        "{} does not contain a secp256k1 key (64 hexadecimal digits)",
                        path.display()
                    ))
                };
                let bytes: [u8; 32] = hex::decode_to_array(secret.text()).map_err(|_| wrong())?;
                SigningKey::from_slice(&*Zeroizing::new(bytes)).map(Self).map_err(|_| wrong())
            }
            KeySource::Keystore { path, passphrase } => {
                let secret = Secret::read(passphrase).map_err(|e| setting(with_causes(&e)))?;
                // The keystore must be private too.
                let keystore = Secret::read(path).map_err(|e| setting(with_causes(&e)))?;
                decrypt(path, &keystore, &secret).map(Self).map_err(|error| {
                    setting(format!("cannot open the keystore {}: {error}", path.display()))
                })
            }
        }
    }

    /// Returns the account's address.
    #[must_use]
    pub fn address(&self) -> Address {
        // The first byte only says that the point is uncompressed.
        Address::from_raw_public_key(&self.0.verifying_key().to_sec1_point(false).as_bytes()[1..])
    }

    /// Returns the signed transaction and its hash.
    pub(crate) fn sign(&self, transaction: TxEip1559) -> (Vec<u8>, B256) {
        let hash = transaction.signature_hash();
        let (signature, recovery) = self.0.sign_prehash_recoverable(hash.as_slice());
        let signature =
            Signature::from_bytes_and_parity(&signature.to_bytes(), recovery.is_y_odd());
        let signed = TxEnvelope::from(transaction.into_signed(signature));
        (signed.encoded_2718(), *signed.tx_hash())
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Account({})", self.address())
    }
}

fn decrypt(path: &Path, keystore: &Secret, passphrase: &Secret) -> Result<SigningKey, String> {
    // The library only reads UTF-8 from a path, and rejects the `Crypto` key that ethers.js writes.
    let json = keystore.text().replace("\"Crypto\"", "\"crypto\"");
    let copy =
        tempfile::NamedTempFile::new().ok().filter(|copy| std::fs::write(copy, json).is_ok());
    let path = copy.as_ref().map_or(path, |copy| copy.path());
    let bytes =
        eth_keystore::decrypt_key(path, passphrase.text()).map_err(|error| match error {
            eth_keystore::KeystoreError::MacMismatch => "wrong passphrase".to_owned(),
            other => other.to_string(),
        })?;
    SigningKey::from_slice(&Zeroizing::new(bytes)).map_err(|_| "invalid secp256k1 key".into())
}
