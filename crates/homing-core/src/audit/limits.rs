//! Limits for audit entries, notes, proofs and witnesses.

/// The size of a signed entry. C2SP tlog-tiles allows up to 65,535 bytes.
pub const ENTRY_BYTES_MAX: usize = 4_096;
/// The size of a text field, large enough for any reference value.
pub const FIELD_BYTES_MAX: usize = homing_types::limits::IPNS_VALUE_BYTES_MAX;
/// Hashes in one full tile, entries in one full bundle (C2SP tlog-tiles).
pub const TILE_WIDTH: u64 = 256;
/// Tile levels of a tree of 2^64 leaves.
pub const TILE_LEVELS_MAX: usize = 8;
/// Hashes in one proof: the height of a tree of 2^63 leaves (C2SP tlog-witness).
pub const PROOF_HASHES_MAX: usize = 63;
/// Signatures per note. C2SP signed-note requires support for at least 16.
pub const NOTE_SIGNATURES_MAX: usize = 32;
/// Size of a signed note: enough for 32 ML-DSA-44 or 16 ML-DSA-87 signatures.
pub const NOTE_BYTES_MAX: usize = 128 * 1_024;
/// Size of a checkpoint that a witness stores, with the log's own signature only.
pub const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// External C2SP witnesses of one log.
pub const EXTERNAL_WITNESSES_MAX: usize = 8;
/// Peer cosignatures kept per checkpoint, leaving room for the log and external witnesses.
pub const COSIGNATURES_MAX: usize = NOTE_SIGNATURES_MAX - 1 - EXTERNAL_WITNESSES_MAX;
/// Peers that receive a new checkpoint right away, for cosigning or for comparison.
pub const FANOUT: usize = 4;
/// The size of a proof bundle in JSON.
pub const BUNDLE_BYTES_MAX: usize = 1_024 * 1_024;
/// Anchors in one proof bundle.
pub const ANCHORS_MAX: usize = 16;
/// Logs that a node witnesses; further ones are not cosigned.
pub const LOGS_WITNESSED_MAX: usize = 1_024;
/// Witnessed logs per identity, since each move begins a new one. A newer log replaces the oldest.
pub const LOGS_PER_OWNER_MAX: usize = 8;
/// Checkpoints remembered per log for comparison, about 20 MB across all logs.
pub const HEADS_SEEN_MAX: usize = 32;
/// Checkpoints sent to one peer per comparison round, well below a link's message burst.
pub const HEADS_PER_ROUND_MAX: usize = 64;
/// Forked logs whose evidence is kept.
pub const FORKS_MAX: usize = 64;
/// Logs in one history, whose bundle takes about 3 KiB for each. Older ones are reported missing.
pub const HISTORY_LOGS_MAX: usize = 200;
/// Marks, earlier roots, other checkpoints and holders in the evidence about one log.
pub const HISTORY_PROOFS_MAX: usize = 12;
/// Versions of references in one history: a year at one every five minutes.
pub const HISTORY_VERSIONS_MAX: usize = 110_000;
/// The size of a history bundle in JSON. A version with its proof takes about 2 KiB.
pub const HISTORY_BYTES_MAX: usize = 256 * 1_024 * 1_024;
/// The leading entries of a log among which links to the previous one count.
pub const LINK_ENTRIES_MAX: u64 = 16_384;

const _: () = assert!(ENTRY_BYTES_MAX < u16::MAX as usize);
// No fact has more than three texts.
const _: () = assert!(
    FIELD_BYTES_MAX * 3 + 512 + homing_types::limits::CERTIFICATE_BYTES_MAX < ENTRY_BYTES_MAX
);
const _: () = assert!(PROOF_HASHES_MAX * 45 < NOTE_BYTES_MAX);
