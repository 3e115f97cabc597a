//! Limits of the fleet protocol; those of the formats are in [`homing_types::fleet::limits`].

use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::fleet::limits::{INVITATION_BYTES_MAX, LEDGER_BYTES_MAX, MEMBERSHIP_BYTES_MAX};
use homing_types::limits::{MESSAGE_BYTES_MAX, RECORD_BYTES_MAX};
use homing_types::rate::Rate;

/// The other relays that a relay's node links to, for all its fleets together.
pub const PEERED_RELAYS_MAX: usize = 64;
/// Fleets that one agent joins or administers.
pub const FLEETS_MAX: usize = 8;
/// Fleets that a public node carries; a new fleet can evict one that has no connected members.
pub const CARRIED_MAX: usize = 64;
/// Memberships that a member caches per fleet, besides those of its current peers.
pub const MEMBERS_CACHED_MAX: usize = 256;
/// Memberships that a public node or an administrator keeps across all fleets.
pub const MEMBERS_MAX: usize = 65_536;
/// Members in one answer.
pub const PAGE_MEMBERS_MAX: usize = 16;
/// Memberships in one offer of copies. Their pages fit well into a link's queue.
pub const OFFER_MEMBERS_MAX: usize = 256;
/// Memberships that a member is given to keep when it links to a carrier.
pub const SHARE_MEMBERS: usize = 16;
/// Memberships in a member's cache that are exempt from eviction, because it keeps them for others.
pub const SHARE_KEPT_MAX: usize = MEMBERS_CACHED_MAX / 4;
/// Linked members that are given a membership when it changes, or its member goes.
pub const COPY_HOLDERS: usize = 3;
/// Nodes that are looked at to find those, or a share, among many that are ephemeral.
pub const RING_SCAN_MAX: usize = 1_024;
/// Known members up to which each change is counted and announced at once, and not once a [`ROUND`].
pub const CENSUS_AT_ONCE_MAX: usize = 32;
/// The pause between two rounds from which a host is taken to have slept.
pub const SLEEP_MIN: Duration = Duration::from_secs(300);
/// Unconfirmed members that are offered to a signer, or confirmed, at one time.
pub const UNCONFIRMED_MAX: usize = 512;
/// How long a membership that has ended is kept, so that errors and warnings can name it.
pub const ENDED_KEPT: Duration = Duration::from_secs(30 * 86_400);
/// How long before an unconfirmed membership ends a member returns to an earlier confirmation.
pub const HANDBACK: Duration = Duration::from_secs(3_600);
/// Total size of the notices in one message.
pub const BATCH_BYTES_MAX: usize = 48 * 1_024;
/// Bytes of notices that one peer can request per [`ROUND`].
pub const SYNC_BYTES_MAX: usize = 4 * LEDGER_BYTES_MAX;
/// Names whose changes are pushed to one peer, and likewise tags; the oldest is dropped.
pub const WATCHES_MAX: usize = 1_024;
/// Tags that an agent follows per fleet; the least recently used is dropped.
pub const TAGS_MAX: usize = 32;
/// Members that an agent knows per tag; those that run come first.
pub const REPLICAS_MAX: usize = 768;
/// Members of a tag beyond which a relay lists only those that run.
pub const LISTED_STOPPED_MAX: usize = 256;
/// Pages that are fetched for one tag. A seed that is not a relay sends the whole roster.
pub const TAG_PAGES_MAX: usize = 256;
/// How long a tag is followed after its last use.
pub const TAG_IDLE: Duration = Duration::from_secs(600);
/// Interval at which a tag's members are listed again, to make up for lost messages.
pub const TAG_RENEWAL: Duration = Duration::from_secs(300);
/// The age from which a use of a tag fetches the roster again, if no relay announces changes.
pub const TAG_POLL: Duration = Duration::from_secs(5);
/// Minimum interval between messages with changed members, which keeps them within the budget.
pub const CHANGES_INTERVAL: Duration = Duration::from_millis(50);
/// Changed members that wait for one watcher; further ones wait for its renewal.
pub const CHANGES_QUEUED_MAX: usize = 2 * REPLICAS_MAX;
/// How long a dial or a probe may go unanswered before the relay is asked to probe the member.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(300);
/// Time for a member in doubt to answer a probe, before it counts as stopped. Its link has longer.
pub const DOUBT_TIMEOUT: Duration = Duration::from_millis(600);
/// Further time for each caller that suspects it, because a crowd of callers makes a member slow.
pub const DOUBT_PER_CALLER: Duration = Duration::from_millis(10);
/// The pace of suspicions, which share a peer's budget with [`FINDS`].
pub const SUSPECTS: Rate = Rate::new(16, 128);
/// How long a caller that has suspected a member is told when it stops or starts.
pub const SUSPICION_KEPT: Duration = Duration::from_secs(10);
/// How long a member that has just started counts as busy without a link: a lost introduction, and
/// then a dial of its front door.
pub const RESTART_GRACE: Duration = Duration::from_secs(4);
/// An older record of a new instance does not show that it still runs.
pub const RESTART_AGE_MAX: Duration = Duration::from_secs(10);
/// How long a member is dialled before it counts as stopped, if no relay can tell.
pub const GIVE_UP_AFTER: Duration = Duration::from_millis(1_500);
/// Peers that one query is sent to.
pub const SOURCES_MAX: usize = 4;
/// Lookups that await an answer; further ones queue. It is well below the length of a link's queue.
pub const FINDS_RUNNING_MAX: usize = 64;
/// The pace of lookups. A peer drops what exceeds 64 fleet messages a second, or 1,024 at once.
pub const FINDS: Rate = Rate::new(40, 640);
/// Time after which a needed lookup is sent again, in case it was dropped; doubles each time.
pub const FIND_REPEAT_FIRST: Duration = Duration::from_secs(2);
/// The wait from which it is sent again even to a relay that is behind.
pub(crate) const FIND_REPEAT_BUSY: Duration = Duration::from_secs(8);
/// How long such a lookup waits for a seed that stays connected.
pub const FIND_PATIENCE: Duration = Duration::from_secs(120);
/// Time allowed for an answer that a lookup can do without.
pub const FIND_TIMEOUT: Duration = Duration::from_millis(700);
/// Time allowed for a page of the roster.
pub const ROSTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The relays of each fleet that a member stays connected to: one in use, and one to fall back on.
pub const FLEET_RELAYS_USED: usize = 2;
/// How long a member that has lost its last seed waits for the next one, before it fails a query.
pub const HANDOVER: Duration = Duration::from_secs(4);
/// Queries that are repeated at a new seed at one time; well below the length of a link's queue.
pub const REPEATS_MAX: usize = 64;
/// Minimum interval between reports to one carrier, which keeps them within its budget of messages.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(20);
/// Reports after which a carrier sends a receipt.
pub const REPORTS_PER_RECEIPT: u64 = 8;
/// Reports that may await a receipt; further changes wait.
pub const REPORTS_IN_FLIGHT_MAX: u64 = 32;
/// Carriers per fleet beyond which reports are exchanged only with seeds.
pub const PEERED_STRANGERS_MAX: usize = 64;
/// Size of a signed departure; an honest one has 116 bytes.
pub const DEPARTURE_BYTES_MAX: usize = 128;
/// Interval at which ledgers are compared and old memberships are dropped.
pub const ROUND: Duration = Duration::from_secs(60);
/// Interval at which an application is repeated until the counter answers.
pub const APPLICATION_RETRY: Duration = Duration::from_secs(1);
/// How long an ephemeral member stays listed after it disconnects.
pub const EPHEMERAL_GRACE: Duration = Duration::from_secs(10);
/// How long commands wait for a relay or seed after a start or a join.
pub const STARTUP: Duration = Duration::from_secs(3);
/// How long a seed may take, once it is linked, to return a membership.
pub const MEMBERSHIP_RETURN: Duration = Duration::from_millis(500);
/// How much longer they wait while their first exchange with one is under way.
pub const STARTUP_SLOW: Duration = Duration::from_secs(60);
/// Members that are admitted to the main door; one without a link makes room for a new one.
pub const CONTACTS_MAX: usize = 3_000;
/// How long a member stays admitted without a link or a stream.
pub const CONTACT_IDLE: Duration = Duration::from_secs(600);
/// The same for an ephemeral member that this agent has never called. It outlasts the time that the
/// shell takes to report a stream.
pub const VISITOR_IDLE: Duration = Duration::from_secs(45);
/// Ephemeral members that are remembered for one name after they have gone.
pub const TWINS_GONE_MAX: usize = 16;
/// Distinct local services that one member may use; beyond this, one service's streams are closed.
pub const CONTACT_SERVICES_MAX: usize = 1_024;
/// Members to stay connected to while a fleet that has no relay lacks its seed.
pub const RING_LINKS: usize = 3;
/// Members that are tried for those links.
pub const RING_CANDIDATES_MAX: usize = 12;
/// The stand-ins of a fleet that has enough members. Some may be reclaimed or move with the relay.
pub const STAND_INS_MIN: usize = 5;
/// The stand-ins of the largest fleet. They fit into one message.
pub const STAND_INS_MAX: usize = PAGE_MEMBERS_MAX;
/// The stand-ins in a token without a relay. A member stays linked to each, for 3 kB a minute.
pub const TOKEN_STAND_INS: usize = 3;
/// The members for which a large fleet gets one more stand-in.
pub const MEMBERS_PER_STAND_IN: usize = 256;
/// How long a relay collects changes before it chooses stand-ins, or tells a member of them.
pub const STAND_INS_BATCH: Duration = Duration::from_millis(200);
/// How long a call waits for the relay, or at a member's last addresses, before a stand-in is asked.
pub const STAND_IN_AFTER: Duration = Duration::from_secs(1);
/// How long the first stand-in is dialled alone.
pub const STAND_IN_HEAD_START: Duration = Duration::from_millis(500);
/// How long stand-ins are dialled before they count as out of reach.
pub const STAND_IN_ROUND: Duration = Duration::from_secs(10);
/// How long an idle member waits for its relay before each such round.
pub const STAND_IN_IDLE: Backoff = Backoff::from_secs(90, 1_800);
/// Members with their addresses in one message.
pub const ROSTER_PAGE_MAX: usize = 12;
/// The standbys of a name that a stand-in lists beside its holder.
pub const TWINS_LISTED_MAX: usize = 3;
/// Names without a claimant whose role is remembered. Those in the policy are forgotten last.
pub const TITLES_UNCLAIMED_MAX: usize = 4_096;
/// Titles in one message.
pub const TITLES_PAGE_MAX: usize = 64;
/// Short names whose fleet is remembered; the oldest gives way.
pub const SHORT_NAMES_MAX: usize = 4_096;
/// The links of a relay from which its members spread their return.
pub const CROWD_MIN: u32 = 40;
/// What each of them adds to that spread. One return costs the relay about this much processor time.
pub const RETURN_PER_MEMBER: Duration = Duration::from_millis(10);
/// The longest spread.
pub const RETURN_SPREAD_MAX: Duration = Duration::from_secs(60);
/// How long after a start the calls of members wait for news of removals, if none is on its way.
pub const CATCH_UP: Duration = Duration::from_secs(6);
/// The sleep after which they wait too, if no relay is linked.
pub const CATCH_UP_SLEEP: Duration = Duration::from_secs(10);
/// How often a member that catches up checks whether its probes have been answered.
pub const CATCH_UP_POLL: Duration = Duration::from_millis(100);
/// Members whose ledgers end that wait in a relay's place. The first may be the removed caller.
pub const CATCH_UP_SOURCES: usize = 2;
/// Members to stay connected to for topics; the same number applies to undelivered messages.
pub const MAIL_LINKS_MAX: usize = 64;
/// How long a subscriber dials a silent member before that member gives up its place.
pub const PUBLISHER_PATIENCE: Duration = Duration::from_secs(20);
/// Memberships of earlier keys that wait for the owner; further ones are ignored.
pub const WITHHELD_MAX: usize = 64;

const _: () =
    assert!(PAGE_MEMBERS_MAX * (MEMBERSHIP_BYTES_MAX + RECORD_BYTES_MAX + 540) < MESSAGE_BYTES_MAX);
const _: () = assert!(
    2 * FLEETS_MAX * MEMBERSHIP_BYTES_MAX + (CARRIED_MAX + 3 * FLEETS_MAX) * 128
        < MESSAGE_BYTES_MAX
);
const _: () = assert!(
    PAGE_MEMBERS_MAX * (MEMBERSHIP_BYTES_MAX + INVITATION_BYTES_MAX + 540) < MESSAGE_BYTES_MAX
);
const _: () = assert!(
    ROSTER_PAGE_MAX * (MEMBERSHIP_BYTES_MAX + INVITATION_BYTES_MAX + 1_000) < MESSAGE_BYTES_MAX
);
const _: () = assert!(3 * REPLICAS_MAX + 16 < homing_types::limits::CBOR_ITEMS_MAX);
const _: () = assert!(REPLICAS_MAX < CONTACTS_MAX);
const _: () = assert!(REPLICAS_MAX < crate::limits::RECORDS_CACHED_MAX);
const _: () = assert!(REPLICAS_MAX <= TAG_PAGES_MAX * PAGE_MEMBERS_MAX);
const _: () = assert!(FLEETS_MAX * TAGS_MAX <= WATCHES_MAX);
const _: () = assert!(
    crate::limits::SILENCE_PROBE.as_millis()
        + SUSPECT_AFTER.as_millis()
        + DOUBT_TIMEOUT.as_millis()
        < 2_000
);
const _: () = assert!(2 * REPORTS_PER_RECEIPT <= REPORTS_IN_FLIGHT_MAX);
const _: () = assert!(HANDOVER.as_millis() < EPHEMERAL_GRACE.as_millis());
const _: () = assert!(2 * CONTACTS_MAX < crate::limits::LINKS_MAX);
const _: () =
    assert!(CONTACTS_MAX + crate::limits::RECORDS_CACHED_MAX < crate::limits::RECORDS_PRIVATE_MAX);
