//! Limits of the fleet formats.

use std::time::Duration;

use crate::Wall;

const DAY_S: u64 = 86_400;

/// Maximum size of a notice; a rotation may list every other notice.
pub const NOTICE_BYTES_MAX: usize = 40 * 1_024;
/// Maximum size of an invitation, which every membership repeats.
pub const INVITATION_BYTES_MAX: usize = 1_024;
/// Maximum size of a membership.
pub const MEMBERSHIP_BYTES_MAX: usize = 2_400;
/// Maximum number of notices in a ledger, besides its snapshots.
pub const NOTICES_MAX: usize = 2_048;
/// Maximum total size of a ledger's notices, besides its snapshots.
pub const LEDGER_BYTES_MAX: usize = 1_024 * 1_024;
/// Maximum number of snapshots in a ledger.
pub const SNAPSHOTS_MAX: usize = 160;
/// Maximum number of removals and revocations in one snapshot.
pub const SNAPSHOT_ENTRIES_MAX: usize = 2_500;
/// Number of plain invitations that a compacted ledger still lists.
pub const INVITATIONS_LISTED: usize = 512;
/// Maximum number of members in one closure.
pub const CLOSURE_MEMBERS_MAX: usize = 4_000;
/// Maximum number of confirmations in one retention.
pub const RETENTION_IDS_MAX: usize = 1_000;
/// Maximum number of members in one removal.
pub const REMOVAL_MEMBERS_MAX: usize = 256;
/// Maximum number of tags in an invitation.
pub const MEMBER_TAGS_MAX: usize = 8;
/// Maximum number of tags that a confirm-only or invite-only delegate lists.
pub const CONFIRMER_TAGS_MAX: usize = 4 * MEMBER_TAGS_MAX;
/// The number of times that one fleet can trust one relay.
pub const CONFIRMER_KEYS: usize = 4;
/// Stands for all present and future tags in the list of a confirm-only delegate.
pub const EVERY_TAG: &str = "every--tag";
/// Maximum use limit of an invitation; its counter stores one row per use.
pub const USES_MAX: u32 = 100_000;
/// Maximum number of rules in a policy.
pub const RULES_MAX: usize = 128;
/// Maximum number of services and port ranges in a rule or a test.
pub const RULE_SERVICES_MAX: usize = 256;
/// Maximum size of a policy, which leaves room for the rest of its notice.
pub const POLICY_BYTES_MAX: usize = NOTICE_BYTES_MAX - 1_024;
/// Maximum number of earlier policies that a policy names; older ones count as replaced.
pub const POLICY_ANCESTORS_MAX: usize = 16;
/// Maximum number of edits that a policy lists; undoing an older one goes unnoticed.
pub const POLICY_EDITS_MAX: usize = 48;
/// Maximum number of conflicting policies in a ledger; the oldest is dropped.
pub const POLICIES_MAX: usize = 4;
/// Maximum number of relays in a fleet's list.
pub const FLEET_RELAYS_MAX: usize = 16;
/// Maximum number of listed and removed relays in one notice.
pub const RELAY_ENTRIES_MAX: usize = 64;
/// Maximum number of claims in an issuer rule.
pub const ISSUER_CLAIMS_MAX: usize = 16;
/// Maximum size of each URL, claim name and claim value in an issuer rule.
pub const ISSUER_TEXT_BYTES_MAX: usize = 512;
/// Maximum length of a token.
pub const TOKEN_CHARS_MAX: usize = 120_000;
/// Maximum number of peers in a token.
pub const TOKEN_PEERS_MAX: usize = 8;
/// The addresses of stand-ins in a token.
pub const TOKEN_STAND_INS_MAX: usize = 5;
/// The join window of the invitation that `fleet create` signs for its own agent.
pub const CREATOR_LIFETIME: Duration = Duration::from_secs(3_650 * 86_400);
/// Size above which a policy is left out of tokens and fetched from the fleet instead.
pub const TOKEN_POLICY_BYTES_MAX: usize = 1_024;
/// Default lifetime of a membership, which is renewed halfway through.
pub const LIFETIME_DEFAULT_MS: u64 = 24 * 3_600 * 1_000;
/// Minimum lifetime of a membership, because records change at most once a second.
pub const LIFETIME_MIN_MS: u64 = 2_000;
/// Lifetime of an ephemeral membership that needs no counter.
pub const EPHEMERAL_LIFETIME: Duration = Duration::from_secs(300);
/// The expiry of a confirmation: the year 9000, which every date library can represent.
pub const NEVER: Wall = Wall(221_845_392_000_000);
/// Age at which a confirmation is signed again, so that a horizon need not void it.
pub const CONFIRMATION_REFRESH: Duration = Duration::from_secs(180 * DAY_S);
/// How long an ephemeral member must run before it is confirmed.
pub const EPHEMERAL_PROBATION: Duration = Duration::from_secs(120);
/// Lifetime of an ephemeral member's confirmation. Such members are not listed once they stop.
pub const EPHEMERAL_CONFIRMATION: Duration = Duration::from_secs(90 * DAY_S);
/// Age at which an ephemeral member's confirmation is signed again.
pub const EPHEMERAL_REFRESH: Duration = Duration::from_secs(7 * DAY_S);

const _: () = assert!((NOTICES_MAX + SNAPSHOTS_MAX) * 17 + 512 < NOTICE_BYTES_MAX);
const _: () = assert!(SNAPSHOT_ENTRIES_MAX * 16 + 512 < NOTICE_BYTES_MAX);
const _: () = assert!(CLOSURE_MEMBERS_MAX * 9 + 512 < NOTICE_BYTES_MAX);
const _: () = assert!(RETENTION_IDS_MAX * 34 + 512 < NOTICE_BYTES_MAX);
const _: () =
    assert!(RELAY_ENTRIES_MAX * (crate::limits::RELAY_URL_BYTES_MAX + 64) + 512 < NOTICE_BYTES_MAX);
const _: () = assert!(NOTICE_BYTES_MAX + 1_024 < crate::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(2 * INVITATION_BYTES_MAX + 256 < MEMBERSHIP_BYTES_MAX);
