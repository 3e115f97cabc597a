//! The anchor of one log: opens it from the settings, and feeds the log into its journal.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_anchor::tsa::{TsaAnchor, TsaConfig, authorities_from_pem};
use homing_anchor::{
    Anchor, AnchorError, Journal, JournalError, JournalStats, Point, Round, Update,
};
use homing_audit_log::{ReadError, Reader};
use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::{Checkpoint, Fact, UnverifiedEntry};
use homing_home::config::{AnchorConfig, AnchorKind, ConfigError, Layers, Settings};
use homing_os::boxed;
use homing_types::{Wall, with_causes};
use sha2::{Digest, Sha256};

/// The number of entries scanned for updates before each round.
const ENTRIES_PER_ROUND_MAX: u64 = 100_000;
/// Large enough for a system's whole CA bundle.
const CA_FILE_BYTES_MAX: u64 = 4 << 20;
/// The shortest polling interval.
pub(super) const POLL: Duration = Duration::from_secs(4);
/// How long a new entry may wait for cosignatures before it is anchored without them.
const COSIGN_TIMEOUT_MS: u64 = 60_000;
/// How long a transaction may stay pending before its fee is raised.
const REPLACE_AFTER: Duration = Duration::from_secs(180);

/// Returns the path of the journal for `kind` in the home `dir`.
#[must_use]
pub fn journal_path(dir: &Path, kind: AnchorKind) -> PathBuf {
    dir.join(match kind {
        AnchorKind::Evm => "anchor-evm.db",
        AnchorKind::Rfc3161 => "anchor-rfc3161.db",
    })
}

/// Opens the journal of this log in the home `dir`, if there is one.
pub(super) fn existing_journal(
    dir: &Path,
    kind: AnchorKind,
    reader: &Reader,
) -> Result<Option<Journal>, JournalError> {
    let path = journal_path(dir, kind);
    match path.exists().then(|| Journal::open(&path, &reader.key().name)) {
        // Left over from an earlier log in this home.
        Some(Err(JournalError::Foreign { .. })) => Ok(None),
        journal => journal.transpose(),
    }
}

/// An anchor and its journal.
pub struct Anchoring {
    pub(super) anchor: Box<dyn Anchor>,
    pub(super) journal: Journal,
    pub(super) updates: bool,
}

impl Anchoring {
    /// Opens the configured anchor for the log `origin`, with its journal in the home `dir`.
    ///
    /// # Errors
    /// [`AnchoringError`].
    pub fn open(config: &AnchorConfig, dir: &Path, origin: &str) -> Result<Self, AnchoringError> {
        let journal = Journal::open(&journal_path(dir, config.kind), origin)?;
        let anchor = open_anchor(config, origin)?;
        Ok(Self { anchor, journal, updates: anchors_updates(config) })
    }

    /// Queues new updates and the latest checkpoint. A cosigned checkpoint is preferred unless it
    /// omits entries that are over a minute old.
    ///
    /// # Errors
    /// [`AnchoringError`].
    pub fn feed(&mut self, reader: &mut Reader, now_ms: u64) -> Result<(), AnchoringError> {
        if self.updates {
            feed_updates(&mut self.journal, reader, now_ms)?;
        }
        if reader.size() <= self.journal.newest_point()?.map_or(0, |(point, _)| point.size) {
            return Ok(());
        }
        // Witnesses that went offline must not hold back everything logged since.
        let overdue = reader.count_before(Wall(now_ms.saturating_sub(COSIGN_TIMEOUT_MS)))?;
        let (note, ..) = reader.checkpoint_with(overdue.saturating_sub(1))?;
        let Ok(head) = Checkpoint::parse(&note.text) else { return Ok(()) };
        if head.size > 0 {
            let point = Point { size: head.size, root: head.root.0 };
            self.journal.enqueue_point(point, &note.to_string(), now_ms)?;
        }
        Ok(())
    }

    /// Runs one anchoring round.
    ///
    /// # Errors
    /// [`AnchoringError::Anchor`].
    #[boxed]
    pub async fn round(&mut self, now_ms: u64) -> Result<Round, AnchoringError> {
        Ok(self.anchor.round(&mut self.journal, now_ms).await?)
    }

    /// Returns the backlog and counters.
    ///
    /// # Errors
    /// [`AnchoringError::Journal`].
    pub fn waiting(&self) -> Result<JournalStats, AnchoringError> {
        Ok(self.journal.waiting(!self.updates)?)
    }

    /// Counts the entries and the updates that no final anchor covers.
    pub(super) fn unconfirmed(&self) -> Result<u64, AnchoringError> {
        let updates = if self.updates { self.journal.waiting(false)?.entries } else { 0 };
        Ok(updates + self.journal.waiting(true)?.entries)
    }

    /// Lets the next round send whatever waits.
    pub(super) fn end_intervals(&mut self) -> Result<(), AnchoringError> {
        self.journal.end_interval(false)?;
        Ok(self.journal.end_interval(true)?)
    }
}

/// Queues the updates in the next entries.
pub(super) fn feed_updates(
    journal: &mut Journal,
    reader: &mut Reader,
    now_ms: u64,
) -> Result<(), AnchoringError> {
    let from = journal.entries_read()?;
    let to = reader.size().min(from + ENTRIES_PER_ROUND_MAX);
    let mut found = Vec::new();
    for n in from / TILE_WIDTH..to.div_ceil(TILE_WIDTH) {
        let entries = (n * TILE_WIDTH..to).zip(reader.block(n)?);
        for (index, bytes) in entries.filter(|(index, _)| *index >= from) {
            found.extend(reference_update(&bytes).map(|update| (index, update_of(&update))));
        }
    }
    if to > from {
        journal.enqueue_entries(to, &found, now_ms)?;
    }
    Ok(())
}

pub(super) fn anchors_updates(config: &AnchorConfig) -> bool {
    config.kind == AnchorKind::Evm && config.updates
}

/// Reads trusted time-stamp certificates from a PEM or DER file of at most 4 MiB.
///
/// # Errors
/// [`AnchoringError::File`].
pub fn read_authorities(path: &Path) -> Result<Vec<Vec<u8>>, AnchoringError> {
    let read = || {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(CA_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        let invalid = |_| std::io::Error::other("expected certificates in PEM or DER format");
        authorities_from_pem(&bytes).map_err(invalid)
    };
    read().map_err(|source| AnchoringError::File { path: path.into(), source })
}

/// Returns the reason for which a daemon would start without its anchor, if there is one.
pub fn defect(layers: &Layers, config: &Settings) -> Option<ConfigError> {
    let error = open_anchor(config.anchor.as_ref()?, "check").err()?;
    Some(layers.refuse("audit.anchor.kind", with_causes(&error)))
}

/// Reads the anchor's key or certificates, without contacting its service.
fn open_anchor(config: &AnchorConfig, origin: &str) -> Result<Box<dyn Anchor>, AnchoringError> {
    let url = config.url.clone().ok_or(AnchoringError::Unset("audit.anchor.url"))?;
    match config.kind {
        AnchorKind::Evm => evm(config, url, origin),
        AnchorKind::Rfc3161 => Ok(Box::new(authority(config, url)?)),
    }
}

fn authority(config: &AnchorConfig, url: String) -> Result<TsaAnchor, AnchoringError> {
    let file = config.ca_file.as_ref().ok_or(AnchoringError::Unset("audit.anchor.ca_file"))?;
    let authorities = read_authorities(file)?;
    Ok(TsaAnchor::new(TsaConfig { url, authorities, interval: config.interval })?)
}

fn key(config: &AnchorConfig) -> Result<homing_anchor::evm::KeySource, AnchoringError> {
    use homing_anchor::evm::KeySource;
    match (&config.key_file, &config.keystore, &config.passphrase_file) {
        (Some(file), None, _) => Ok(KeySource::File(file.clone())),
        (None, Some(path), Some(passphrase)) => {
            Ok(KeySource::Keystore { path: path.clone(), passphrase: passphrase.clone() })
        }
        (None, Some(_), None) => Err(AnchoringError::Unset("audit.anchor.passphrase_file")),
        (Some(_), Some(_), _) => Err(AnchoringError::Both),
        (None, None, _) => {
            Err(AnchoringError::Unset("audit.anchor.key_file or audit.anchor.keystore"))
        }
    }
}

fn chain_id(config: &AnchorConfig) -> Result<u64, AnchoringError> {
    match config.chain_id {
        0 => Err(AnchoringError::Unset("audit.anchor.chain_id")),
        id => Ok(id),
    }
}

fn wei(gwei: u64) -> u128 {
    u128::from(gwei) * 1_000_000_000
}

/// Deploys the contract with the configured chain and account.
///
/// # Errors
/// [`AnchoringError`].
#[boxed]
pub async fn deploy(config: &AnchorConfig) -> Result<homing_anchor::evm::Deployed, AnchoringError> {
    deploy_telling(config, drop).await
}

/// Does the same, and passes the contract's address to `on_sent` before it waits for a block.
///
/// # Errors
/// [`AnchoringError`].
#[boxed]
pub async fn deploy_telling(
    config: &AnchorConfig,
    on_sent: fn([u8; 20]),
) -> Result<homing_anchor::evm::Deployed, AnchoringError> {
    use homing_anchor::evm::{Account, Terms, deploy};
    let url = config.url.as_ref().ok_or(AnchoringError::Unset("audit.anchor.url"))?;
    let terms = Terms {
        chain_id: chain_id(config)?,
        max_fee: wei(config.max_fee_gwei),
        max_gas: config.max_gas,
    };
    let account = Account::open(&key(config)?)?;
    Ok(deploy(url, &account, &terms, on_sent).await?)
}

fn evm(
    config: &AnchorConfig,
    rpc_url: String,
    origin: &str,
) -> Result<Box<dyn Anchor>, AnchoringError> {
    use homing_anchor::evm::{EvmAnchor, EvmConfig, Finality, Mode};
    let settings = EvmConfig {
        rpc_url,
        contract: config.contract.ok_or(AnchoringError::Unset("audit.anchor.contract"))?,
        chain_id: chain_id(config)?,
        key: key(config)?,
        mode: match config.updates {
            true => Mode::Update { batch: config.batch },
            false => Mode::Checkpoint,
        },
        max_fee: wei(config.max_fee_gwei),
        max_gas: config.max_gas,
        finality: match config.confirmations {
            0 => Finality::Finalized,
            blocks => Finality::Depth(blocks),
        },
        start_block: config.start_block,
        interval: config.interval,
        poll: POLL,
        replace_after: REPLACE_AFTER,
    };
    Ok(Box::new(EvmAnchor::new(settings, origin)?))
}

fn reference_update(bytes: &[u8]) -> Option<ReferenceUpdate> {
    match UnverifiedEntry::parse(bytes).ok()?.verify().ok()?.fact.clone() {
        Fact::Reference(update) => Some(update),
        _ => None,
    }
}

/// Converts an update to its anchored form: digests of both values, the time and the signature.
#[must_use]
pub fn update_of(update: &ReferenceUpdate) -> Update {
    let digest = |text: &str| -> [u8; 32] { Sha256::digest(text.as_bytes()).into() };
    Update {
        previous: update.previous.as_deref().map_or([0; 32], digest),
        current: digest(&update.value),
        time_ms: update.timestamp.0,
        signature: update.signature.as_slice().try_into().unwrap_or([0; 64]),
    }
}

/// An error from anchoring the log.
#[derive(Debug, thiserror::Error)]
pub enum AnchoringError {
    /// A required setting is missing.
    #[error("{0} is not set")]
    Unset(&'static str),
    /// Both a key file and a keystore are configured.
    #[error("set only one of audit.anchor.key_file and audit.anchor.keystore")]
    Both,
    /// A file cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The journal cannot be used.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The chain or the authority failed.
    #[error(transparent)]
    Anchor(#[from] AnchorError),
}
