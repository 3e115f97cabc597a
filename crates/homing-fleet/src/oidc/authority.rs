//! What a node admits workloads to a fleet with: a signing key, and a place for used tokens.

use std::fs::File;
use std::path::PathBuf;

use homing_api::ApiError;
use homing_types::fleet::{FleetId, Ledger, Notice};
use homing_types::{IdentityKey, Name, PublicKey};

use crate::keyring::Keyring;

/// The file with the used tokens in a fleet's key directory.
const USES_FILE: &str = "oidc-tokens";

/// A fleet for which this node decides applications.
#[derive(Clone)]
pub(crate) struct Authority {
    pub(crate) fleet: FleetId,
    pub(crate) key: KeySource,
    /// The file with the hashes of used tokens. Its directory is created at the first use.
    pub(crate) uses: PathBuf,
}

/// Where a signing key comes from.
#[derive(Clone)]
pub(crate) enum KeySource {
    /// The key under this name, which is read for each use.
    Keyring(Keyring, Name),
    /// A trusted relay's key, which serves while the ledger lists it.
    Delegate(Box<IdentityKey>),
}

impl Authority {
    /// Uses a keyring's key and directory for the fleet with this name.
    pub(crate) fn of_keyring(fleet: FleetId, keyring: &Keyring, name: &Name) -> Self {
        let key = KeySource::Keyring(keyring.clone(), name.clone());
        Self { fleet, key, uses: keyring.file(name, USES_FILE) }
    }
}

impl KeySource {
    pub(super) fn load(&self) -> Result<IdentityKey, ApiError> {
        match self {
            Self::Keyring(keyring, name) => keyring.key(name),
            Self::Delegate(key) => Ok(IdentityKey::clone(key)),
        }
    }

    /// Returns the public key, unless it can change.
    pub(super) fn fixed(&self) -> Option<PublicKey> {
        match self {
            Self::Keyring(..) => None,
            Self::Delegate(key) => Some(key.public()),
        }
    }

    /// Returns `false` for a delegate key that the ledger does not list.
    pub(super) fn serves(&self, ledger: &Ledger) -> bool {
        self.fixed().is_none_or(|key| ledger.delegates().any(|(listed, _)| *listed == key))
    }

    /// Holds off a rotation, which must see every confirmation of the key that it replaces.
    pub(super) fn lock(&self) -> Result<Option<File>, ApiError> {
        match self {
            Self::Keyring(keyring, name) => keyring.lock_directory(name).map(Some),
            Self::Delegate(_) => Ok(None),
        }
    }

    /// Lists a confirmation for the next rotation, which does not affect those of a delegate.
    pub(super) fn record(&self, confirmation: &Notice) -> Result<(), ApiError> {
        match self {
            Self::Keyring(keyring, name) => {
                keyring.record_confirmations(name, std::slice::from_ref(confirmation))
            }
            Self::Delegate(_) => Ok(()),
        }
    }
}
