//! Limits of the fleet formats.

use std::time::Duration;

/// Maximum size of a notice; a rotation may list every other notice.
pub const NOTICE_BYTES_MAX: usize = 40 * 1_024;
/// Maximum size of an invitation, which every membership repeats.
pub const INVITATION_BYTES_MAX: usize = 1_024;
/// Maximum size of a membership.
pub const MEMBERSHIP_BYTES_MAX: usize = 2_400;
/// Maximum number of notices in a ledger.
pub const NOTICES_MAX: usize = 2_048;
/// Maximum total size of a ledger's notices.
pub const LEDGER_BYTES_MAX: usize = 1_024 * 1_024;
/// Maximum number of members in one removal.
pub const REMOVAL_MEMBERS_MAX: usize = 256;
/// Maximum number of tags in an invitation.
pub const MEMBER_TAGS_MAX: usize = 8;
/// Maximum use limit of an invitation; its counter stores one row per use.
pub const USES_MAX: u32 = 100_000;
/// Maximum number of rules in a policy.
pub const RULES_MAX: usize = 128;
/// Maximum length of a token.
pub const TOKEN_CHARS_MAX: usize = 120_000;
/// Maximum number of peers in a token.
pub const TOKEN_PEERS_MAX: usize = 8;
/// Size above which a policy is left out of tokens and fetched from the fleet instead.
pub const TOKEN_POLICY_BYTES_MAX: usize = 1_024;
/// Default lifetime of a membership, which is renewed halfway through.
pub const LIFETIME_DEFAULT_MS: u64 = 24 * 3_600 * 1_000;
/// Minimum lifetime of a membership, because records change at most once a second.
pub const LIFETIME_MIN_MS: u64 = 2_000;
/// Lifetime of an ephemeral membership that needs no counter.
pub const EPHEMERAL_LIFETIME: Duration = Duration::from_secs(300);

const _: () = assert!(NOTICES_MAX * 17 + 512 < NOTICE_BYTES_MAX);
const _: () = assert!(NOTICE_BYTES_MAX + 1_024 < crate::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(2 * INVITATION_BYTES_MAX + 256 < MEMBERSHIP_BYTES_MAX);
