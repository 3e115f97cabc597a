//! The registry's limits. Record limits are in [`homing_types::limits`].

use std::time::Duration;

/// Maximum card size. Typical cards are 2–20 kB.
pub const CARD_BYTES_MAX: usize = 256 * 1_024;
/// Maximum length of a title.
pub const TITLE_CHARS_MAX: usize = 100;
/// Maximum length of a summary. Longer descriptions are truncated in the listing only.
pub const SUMMARY_CHARS_MAX: usize = 200;
/// Maximum length of a category.
pub const CATEGORY_CHARS_MAX: usize = 50;
/// Maximum tags per entity; record tags take priority over card tags.
pub const TAGS_MAX: usize = 20;
/// Maximum skills per entity.
pub const SKILLS_MAX: usize = 64;
/// Maximum protocols per entity.
pub const PROTOCOLS_MAX: usize = 16;
/// Maximum size of the pricing block.
pub const PRICING_BYTES_MAX: usize = 2_048;
/// Default page size.
pub const PAGE_DEFAULT: u32 = 50;
/// Maximum page size.
pub const PAGE_MAX: u32 = 200;
/// Maximum hits per search.
pub const HITS_MAX: u32 = 100;
/// The matches that a search reads only to count those that the caller may see.
pub const COUNTED_MAX: u32 = 1_000;
/// Cards that one search fetches at once.
pub const CARD_FETCHES_MAX: usize = 16;
/// The members without a stored card that an answer names, which keeps it to a few kilobytes.
pub const MISSING_CARDS_MAX: usize = 100;
/// Maximum size of a search query.
pub const QUERY_BYTES_MAX: usize = 512;
/// Versions kept per entity.
pub const HISTORY_MAX: u32 = 64;
/// Maximum entities. At the limit, new agents are rejected but existing ones can renew.
pub const ENTITIES_MAX: u64 = 2_000_000;
/// Protected identities whose latest key is remembered. Beyond that, those that have been silent
/// for longest are forgotten, so that a flood cannot fill the registry for good.
pub const GENERATIONS_MAX: u64 = 2 * ENTITIES_MAX;
/// Changes kept for event streams to resume from.
pub const CHANGES_MAX: u64 = 100_000;
/// IPNS records kept, of up to 10 KiB each. Beyond that, those that arrived first are forgotten.
pub const REFERENCES_MAX: u64 = 100_000;
/// Deleted MCP servers kept for mirrors. Beyond that, the earliest are forgotten.
pub const DELETED_SERVERS_MAX: u64 = 100_000;
/// Maximum size of a signed owner proof.
pub const OWNER_PROOF_BYTES_MAX: usize = 512;
/// Maximum lifetime of an owner proof: a year and a day, so that yearly renewal leaves no gap.
pub const OWNER_PROOF_LIFETIME_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);
/// Maximum size of a signed heartbeat, which is typically about 130 bytes.
pub const HEARTBEAT_BYTES_MAX: usize = 256;
/// How far a heartbeat's time may be from the registry's clock.
pub const HEARTBEAT_SKEW: Duration = Duration::from_secs(60);
/// Maximum search offset.
pub const OFFSET_MAX: u32 = 10_000;
/// Registrations per import transaction, which use about 60 MB of memory.
pub const IMPORT_MAX: usize = 8_192;
/// Conflicting records kept per identity as evidence of equivocation.
pub const EVIDENCE_MAX: u32 = 8;
/// Timeout for looking up an IPNS record.
pub const REFERENCE_LOOKUP_TIME: Duration = Duration::from_secs(5);
/// Maximum size of a witness submission: the first line, 63 hashes and a 16 KiB note.
pub const CHECKPOINT_BYTES_MAX: usize = 132 * 1_024;
/// Maximum hashes in a consistency proof (C2SP tlog-witness).
pub const CHECKPOINT_PROOF_MAX: usize = 63;
/// Timeout for receiving an IPNS record or a checkpoint.
pub const REFERENCE_BODY_TIME: Duration = Duration::from_secs(10);

/// Highest accepted sequence. It fits an SQL integer and exceeds any clock reading, because an agent
/// whose clock once ran ahead can never lower its sequence.
pub const SEQUENCE_MAX: u64 = 1 << 62;
/// Maximum storage reads used to fill one page when a filter has no index.
pub const PAGE_READS_MAX: usize = 50;
