//! The core's limits, each with its unit and reason; limits of the formats are in
//! [`homing_types::limits`].

use std::time::Duration;

use homing_types::backoff::Backoff;

/// Links of a private node. A new contact has one at each door for a moment.
pub const LINKS_MAX: usize = 6_144;
/// Links of a public node. Its relay accepts as many members, at two connections each.
pub const LINKS_PUBLIC_MAX: usize = 8_192;
/// The share of a limit from which a node reports that it is near.
pub const NEAR_LIMIT_PERCENT: usize = 80;
/// Unauthenticated inbound links; further ones are closed with `Overload`, and dialled again.
/// The `Hello`s of many callers can queue behind each other's links.
pub const LINKS_UNPROVEN_MAX: usize = 512;
/// Links with one peer: two doors in both directions, and as many again that may be dead. Dials
/// from an outage complete together when it ends, and the new relay connection can break them all.
pub const LINKS_PER_PEER_MAX: usize = 8;
/// Links that a private node accepts from unrelated peers.
pub const LINKS_STRANGERS_MAX: usize = 256;
/// Time allowed for a link to authenticate.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Characters kept of a peer's reported program version.
pub const SOFTWARE_CHARS_MAX: usize = 64;
/// Silence after which a link in use is probed.
pub const SILENCE_PROBE: Duration = Duration::from_millis(800);
/// Time from the probe until the link is declared dead, for 2 s of silence in total.
pub const SILENCE_GRACE: Duration = Duration::from_millis(1_200);
/// Silence after which a link is probed if all its peer's streams are silent. QUIC would send a
/// keep-alive at 5 s, so a longer time would save little.
pub const SILENCE_HELD: Duration = Duration::from_millis(4_500);
/// Silence after which a link that is not in use is probed. The transport's own keep-alives end a
/// broken connection sooner, so this only finds a peer whose agent no longer answers.
pub const SILENCE_QUIET: Duration = Duration::from_secs(60);
/// The longest wait for the answer to a probe: on a quiet link, or from a slow public node.
pub const SILENCE_GRACE_MAX: Duration = Duration::from_secs(10);
/// How long a link stays in use after a request to an untrusted peer, or after a reason to doubt it.
pub const IN_USE_BRIEFLY: Duration = Duration::from_secs(2);
/// How long a link to a trusted peer stays in use after its last stream, command or message.
pub const IN_USE_TRUSTED: Duration = Duration::from_secs(30);
/// The probe timeout after a local network change, or three round trips if that is longer. A second
/// link is then dialled, so that the outage lasts under a second.
pub const TRIAL: Duration = Duration::from_millis(250);
/// Upper bound for those three round trips; an extra link is cheaper than an outage.
pub const TRIAL_MAX: Duration = Duration::from_secs(1);
/// Links established within this time count as dialled simultaneously from both sides.
pub const CROSSING: Duration = Duration::from_secs(2);
/// Two duplicate links both stay open if either has been silent this long. This is shorter than
/// [`TRIAL`], after which a second link is dialled.
pub const SILENCE_SUSPECT: Duration = Duration::from_millis(200);
/// Liveness probes per second, across all links in use.
pub const PROBES_PER_SECOND_MAX: u64 = 64;
/// The links from which a burst of a relay's members can delay it by a second.
pub const RELAY_CROWD_MIN: usize = 100;
/// The longest pause between probes that a peer can ask for.
pub const PACE_MAX: Duration = Duration::from_secs(10);
/// How long such a request holds. The next probe renews it.
pub const PACE_MEMORY: Duration = Duration::from_secs(15);
/// How long a peer that has probed counts as using its link. It outlasts both of these.
pub const PROBER_MEMORY: Duration = Duration::from_secs(30);
/// A wakeup this late means that this host was suspended, so peers are not blamed for the silence.
pub const LATE_MAX: Duration = Duration::from_millis(500);
/// A wakeup this late means that this host is overloaded, so answers may be waiting unread.
pub const STALL_MIN: Duration = Duration::from_millis(250);
/// An answer lags if it takes this much longer than the link's fastest.
pub const LAG_MIN: Duration = Duration::from_millis(500);
/// How long a lag or a late wakeup is expected to recur.
pub const LAG_MEMORY: Duration = Duration::from_secs(10);
/// The least time that a lagging peer has for a probe, because its queue may still be growing.
pub const LAG_GRACE: Duration = Duration::from_secs(5);
/// The most that a lag adds to the pause between probes, which are part of the peer's load.
pub const LAG_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest that overload excuses a missing answer. An agent may hang while its transport runs.
pub const BUSY_MAX: Duration = Duration::from_secs(30);
/// How long a sign of overload or of life counts for a command. A dead peer is silent for longer.
pub const BUSY_MEMORY: Duration = Duration::from_secs(2);
/// What arrives this soon after a command began may come from a peer that has died since.
pub const IN_FLIGHT_MAX: Duration = Duration::from_millis(250);
/// A wall clock that gains more than this between two inputs also means a suspend.
pub const CLOCK_JUMP_MAX: Duration = Duration::from_secs(3);
/// The changes that one step of the agent may cause. Every table is far smaller, so more is a bug.
pub const CHANGES_MAX: usize = 10_000_000;
/// An outbound link that is not needed is closed after this time.
pub const LINK_IDLE: Duration = Duration::from_secs(10);
/// A link that lasted this long is redialled without backoff.
pub const LINK_STABLE: Duration = Duration::from_secs(3);
/// Undecodable messages tolerated on an authenticated link before it is closed.
pub const GARBAGE_MAX: u32 = 16;

/// Sustained messages per second on one link.
pub const MESSAGES_PER_SECOND: u64 = 100;
/// The burst allowed on top of that rate.
pub const MESSAGES_BURST: u64 = 400;
/// Sustained statements per minute on one link without mutual trust.
pub const STATEMENTS_PER_MINUTE: u64 = 12;
/// The burst allowed on top of that rate.
pub const STATEMENTS_BURST: u64 = 8;

/// Attempts that hold a slot; further ones queue.
pub const DIALS_MAX: usize = 64;
/// Attempts for calls that may always run at once, and likewise the callers that a host expects.
pub const DIAL_WINDOW_MIN: usize = 16;
/// How much slower than the fastest they may get before fewer run. QUIC repeats a handshake's packets
/// after 300 ms.
pub const DIAL_DELAY_MAX: Duration = Duration::from_millis(150);
/// Occupied slots from which an attempt queues if no call needs it.
pub const DIALS_BACKGROUND_MAX: usize = 48;
/// The time in which a running peer answers a dial. The dial then goes on without its slot.
pub const DIAL_CHANCE: Duration = Duration::from_secs(1);
/// Lookups per second for peers that are being dialled on a known route.
pub const DIAL_LOOKUPS_PER_SECOND: u64 = 32;
/// The burst allowed on top of that rate. Both stay within a neighbour's budget of messages.
pub const DIAL_LOOKUPS_BURST: u64 = 128;
/// The delays after failed attempts.
pub const REDIAL: Backoff = Backoff::from_millis(200, 30_000);
/// Longest wait between the attempts of a relay to link to another relay of its fleets.
pub const PEERING_REDIAL_MAX: Duration = Duration::from_millis(1_500);
/// How long an agent tries to hand a fleet's ledger to a relay that it has listed.
pub const RELAY_BRIEFING: Duration = Duration::from_secs(30);
/// How long a stalled dial can delay the next attempt.
pub const DIAL_STALE: Duration = Duration::from_secs(3);
/// The size of a message of an introduction, which holds a record or a member's addresses.
pub const INTRODUCTION_BYTES_MAX: usize = 8_192;
/// How long a caller waits for a silent host's welcome before it asks again or dials the front door.
pub const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a queued caller makes sure that it still has its place.
pub const INTRODUCTION_RENEWAL: Duration = Duration::from_secs(15);
/// How long a caller that neither dials nor declines keeps the next one waiting. Turns that ended
/// sooner than a slow handshake would let callers in faster than the host can serve them.
pub const WELCOME_TURN: Duration = Duration::from_secs(5);
/// Time the other side is given to open the main-door link first.
pub const MAIN_DIAL_DELAY: Duration = Duration::from_millis(1_500);
/// Time that a member which has dialled the front door is given to dial the main door too.
pub const MAIN_DIAL_BY_CALLER: Duration = Duration::from_secs(10);
/// Peers that are kept connected because trust is mutual.
pub const TRUSTED_CONNECTED_MAX: usize = 256;
/// Peers to join through, relays included.
pub const SEEDS_MAX: usize = 64;
/// The unreached peers whose ticket or pointer is kept. A dropped pointer is fetched again.
pub const LEADS_MAX: usize = 1_024;
/// How long a peer is dialled before the local network is asked. The pause doubles from there.
pub const LAN_SILENCE: Duration = Duration::from_millis(1_500);
/// The longest pause between two questions for one peer.
pub const LAN_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The questions that may go out at once, and likewise the answers. Further ones are left out.
pub const LAN_NOTES_BURST: u64 = 64;
/// Their lasting rate. Wi-Fi sends multicast at its lowest speed.
pub const LAN_NOTES_PER_MINUTE: u64 = 120;
/// The notes that are remembered against replays. The oldest gives way.
pub const LAN_NOTES_SEEN_MAX: usize = 4_096;
/// Other agents' relays that are asked for records at once. The rest wait for a later attempt.
pub const INQUIRIES_MAX: usize = 32;
/// The questions on one link with such a relay, which stay within its budget of messages.
pub const INQUIRY_PEERS_MAX: u32 = 64;
const _: () = assert!(INQUIRY_PEERS_MAX as u64 <= DIAL_LOOKUPS_BURST);
/// The longest pause between questions about an absent peer, each of which costs a connection.
pub const INQUIRY_PAUSE_MAX: Duration = Duration::from_secs(120);
/// The longest such pause while a call waits for the peer.
pub const INQUIRY_PAUSE_URGENT_MAX: Duration = Duration::from_secs(1);
/// How long a peer is dialled to deliver a statement.
pub const DELIVERY_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The delays before an unconfirmed statement is resent on a live link.
pub const TRUST_REPEAT: Backoff = Backoff::new(Duration::from_secs(2), REDIAL.max);
/// Time after a draining peer has stopped, during which calls to it wait for its successor.
pub const SUCCESSOR_WAIT: Duration = Duration::from_secs(10);
/// Time after that successor has appeared, during which its programs may expose their services.
pub const SUCCESSOR_SETTLING: Duration = Duration::from_secs(2);
/// Peers whose successors are awaited at once.
pub const DRAINED_MAX: usize = 256;
/// Time that a replaced instance is given to finish its streams.
pub const DRAIN: Duration = Duration::from_secs(60);
/// Interval at which a superseded instance probes its successor.
pub const STANDBY_ROUND: Duration = Duration::from_secs(2);
/// Consecutive unanswered rounds before it resumes; long enough for the successor to restart.
pub const STANDBY_MISSES: u32 = 3;
/// Upper bound for that number (one hour) when the same successor keeps returning.
pub const STANDBY_MISSES_MAX: u32 = 1_800;
/// Dials to relays and peers per round that check this host's own connectivity.
pub const STANDBY_CONTROLS_MAX: usize = 4;

/// Records of unrelated peers that a private node caches in memory.
pub const RECORDS_CACHED_MAX: usize = 1_024;
/// Total records held by a private node.
pub const RECORDS_PRIVATE_MAX: usize = 4_096;
/// Total records held by a public node; the oldest is evicted first.
pub const RECORDS_PUBLIC_MAX: usize = 65_536;
/// How long an expired record is kept if its agent's next host needs it to stay closed.
pub const RESTRICTED_RECORD_MEMORY: Duration = Duration::from_secs(400 * 86_400);
/// Expired records are dropped this often.
pub const RECORDS_SWEEP: Duration = Duration::from_secs(3_600);
/// Keys that one link may watch, and that we ask one neighbour to watch.
pub const WATCHES_MAX: usize = 1_024;
/// Watched keys up to which every change is sent at once.
pub const WATCHES_UNPACED_MAX: usize = 16;
/// The pause after a list of watches, for each further key. Every change sends the whole list.
pub const WATCH_PAUSE: Duration = Duration::from_millis(10);
/// Records in one answer.
pub const ANSWER_RECORDS_MAX: usize = 8;
/// Content changes are published at most this often.
pub const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest lifetime of an ephemeral member's record, which is renewed halfway.
pub const EPHEMERAL_RECORD_LIFETIME: Duration = Duration::from_secs(20 * 60);
/// How far the clock may jump back before this agent's record is signed again.
pub const CLOCK_BACK_MAX: Duration = Duration::from_secs(60);
/// A higher sequence of this identity seen this early in a run is attributed to an earlier run.
pub const ADOPT_WINDOW: Duration = Duration::from_secs(15);
/// How far a successor's clock may be ahead for its record to count as signed during this run.
pub const SUCCESSOR_SKEW_MAX: Duration = Duration::from_millis(250);
/// How many times a run may override a higher sequence of its own identity.
pub const ADOPTIONS_MAX: u8 = 2;
/// Minimum interval between clock skew events.
pub const CLOCK_EVENT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a disagreement between clocks is remembered. It outlasts the backoff of a dial.
pub const CLOCK_SKEW_MEMORY: Duration = Duration::from_secs(90);
/// Peers whose disagreeing clocks are remembered; a further one replaces one of them.
pub const CLOCK_SKEWS_MAX: usize = 64;
/// How long a peer with another protocol version is reported after it was last refused.
pub const OTHER_VERSION_MEMORY: Duration = Duration::from_secs(3_600);
/// The peers of that kind that are remembered; the one that was refused longest ago is dropped.
pub const OTHER_VERSIONS_MAX: usize = 64;

/// Pending trust requests; further ones are refused.
pub const PENDING_MAX: usize = 256;
/// Offers to lend a service. Used and ended ones make room; beyond that, new ones are refused.
pub const SHARE_OFFERS_MAX: usize = 256;
/// How long an offer without an end can be claimed.
pub const SHARE_OFFER_LIFETIME: Duration = Duration::from_hours(7 * 24);
/// The largest plausible sequence (the year 287,396 in milliseconds).
pub const SEQUENCE_MAX: u64 = 1 << 53;
/// How long an agent without a store looks for its own latest record before it restores its grants
/// from peers.
pub const RECOVERY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long commands wait after such a start for a trusted peer to reconnect and resend both
/// statements.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum interval between expiry checks, because wall clocks can jump.
pub const EXPIRY_RECHECK: Duration = Duration::from_secs(60);

/// Aliases of one user.
pub const ALIASES_MAX: usize = 4_096;
/// Hex digits needed for a node ID prefix to identify a peer.
pub const PREFIX_DIGITS_MIN: usize = 8;

/// The pauses between the times that an agent asks its peers to dial it back, until one has.
pub const DIAL_BACK: Backoff = Backoff::from_secs(1, 1_800);
/// The same for a member that asks its relay. Most are behind NATs, where the answer never comes.
pub const DIAL_BACK_BY_RELAY: Backoff = Backoff::from_secs(120, 3_600);
/// How many addresses a relay tries in a minute, for all its clients together.
pub const RELAY_DIAL_BACKS_PER_MINUTE: u64 = 120;
/// How many it tries at once.
pub const RELAY_DIAL_BACKS_BURST: u64 = 32;
/// The peers whose word on where they have reached this agent is remembered.
pub const ARRIVALS_MAX: usize = 16;

/// Outbound DHT-only links; the least recently used is evicted.
pub const DHT_LINKS_MAX: usize = 64;
/// Inbound DHT-only links; the least recently used is evicted.
pub const DHT_LINKS_INBOUND_MAX: usize = 256;
/// Idle time after which the dialler closes a DHT-only link that a command has used; the acceptor
/// waits twice as long.
pub const DHT_LINK_IDLE: Duration = Duration::from_secs(30);
/// The same for one that only upkeep has used. Upkeep seldom asks the same node twice, and from 5 s
/// on iroh spends 2.7 kB on another path check, and then 3 kB a minute on keep-alives.
pub const DHT_UPKEEP_LINK_IDLE: Duration = Duration::from_secs(4);
/// Silence after a request that marks a DHT-only link as dead.
pub const DHT_LINK_SILENCE: Duration = Duration::from_secs(3);
/// Concurrent DHT dials younger than [`DHT_DIAL_TIMEOUT`].
pub const DHT_DIALS_MAX: usize = 24;
/// Unfinished DHT dials, including abandoned ones.
pub const DHT_DIALS_OPEN_MAX: usize = 96;
/// DHT peers being dialled or waiting to be dialled.
pub const DHT_DIALS_QUEUED_MAX: usize = 96;
/// Time after which the messages queued for a DHT dial are dropped.
pub const DHT_DIAL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Messages queued for one peer that is being dialled.
pub const DHT_QUEUE_MAX: usize = 8;
/// Time before the DHT dials an unreachable instance again.
pub const DHT_UNREACHABLE: Duration = Duration::from_secs(15);
/// Instances remembered as unreachable.
pub const DHT_UNREACHABLE_MAX: usize = 256;
/// DHT contacts that are stored for the next start.
pub const DHT_CONTACTS_MAX: usize = 64;
/// New servers queued for the check that they belong to the same network.
pub const DHT_NEWCOMERS_MAX: usize = 8;
/// The delays before bootstrapping is retried.
pub const DHT_REJOIN: Backoff = Backoff::from_secs(2, 60);
/// Minimum interval between checks of new servers; two networks must merge within a minute, hop by
/// hop.
pub const DHT_NEWCOMERS_INTERVAL: Duration = Duration::from_secs(4);
/// Minimum interval between DHT stores of this agent's record.
pub const DHT_PUT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node must be unsuitable as a server before it becomes a client.
pub const DHT_ROLE_DELAY: Duration = Duration::from_secs(60);
/// Concurrent DHT lookups that a public node runs for other nodes.
pub const DHT_DELEGATED_LOOKUPS_MAX: usize = 64;
/// Neighbours that one lookup is delegated to.
pub const DHT_DELEGATES_MAX: usize = 2;
/// Interval at which a public node stores the next delegated record.
pub const DHT_DELEGATED_PUT_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a DHT lookup.
pub const LOOKUP_DHT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a DHT miss is cached for lookups that no user is waiting for.
pub const DHT_MISS_MEMORY: Duration = Duration::from_secs(60);

/// Lookups in flight.
pub const LOOKUPS_MAX: usize = 256;
/// Neighbours that one lookup asks.
pub const LOOKUP_NEIGHBOURS_MAX: usize = 16;
/// Time allowed for a neighbour's answer.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_millis(700);
/// The lookup timeout while the first neighbours are still being dialled.
pub const LOOKUP_TIMEOUT_JOINING: Duration = Duration::from_millis(1_500);
/// How long a miss is remembered.
pub const MISS_MEMORY: Duration = Duration::from_secs(2);
/// Misses remembered.
pub const MISSES_MAX: usize = 1_024;
/// Commands in progress; further ones fail as busy, and calls ask again.
pub const COMMANDS_MAX: usize = 16_384;
/// The interval at which a command looks again at an obstacle whose end no change announces.
pub const COMMAND_RETRY: Duration = Duration::from_millis(250);
/// An unanswered user ping is repeated this often.
pub const ECHO_REPEAT: Duration = Duration::from_millis(500);
/// Delay before a ping is retried after a refusal, because statements may still be in flight.
pub const ECHO_AFTER_REFUSAL: Duration = Duration::from_millis(150);
/// Number of such retries.
pub const ECHO_REFUSALS_MAX: u32 = 6;
/// Refusals that are believed when the ping's time is over. The first ping can reach a peer that
/// has moved before its trust is restored.
pub const ECHO_REFUSALS_MIN: u32 = 2;

// ---- replaced keys

/// How long a protected peer waits for a relay's word on its key.
pub const KEY_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The same while the first dial of a relay is under way, as after a start.
pub const KEY_CHECK_JOINING: Duration = Duration::from_secs(3);
/// How long that word lasts without a link to the peer.
pub const KEY_CHECK_FRESH: Duration = Duration::from_secs(2);
/// The minimum interval between queries, so that a flood of peers cannot exhaust a relay's budget.
pub const KEY_QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// Messages that wait on one link for a check; one more closes the link.
pub const HELD_MESSAGES_MAX: usize = 32;
/// How long the open streams of a replaced key may run on, unless it was reported as stolen.
pub const REPLACED_KEY_DRAIN: Duration = Duration::from_secs(3);
/// Unconfirmed statements, beyond which those that peers return are ignored.
pub const UNCONFIRMED_MAX: usize = 1_024;

const _: () = assert!(KEY_CHECK_JOINING.as_millis() < HELLO_TIMEOUT.as_millis());
const _: () = assert!(LINKS_UNPROVEN_MAX < LINKS_MAX && LINKS_STRANGERS_MAX < LINKS_MAX);
const _: () = assert!(SILENCE_SUSPECT.as_millis() < TRIAL.as_millis());
const _: () = assert!(DIALS_BACKGROUND_MAX < DIALS_MAX && DIAL_LOOKUPS_BURST < MESSAGES_BURST);
const _: () = assert!(RECORDS_CACHED_MAX < RECORDS_PRIVATE_MAX);
const _: () = assert!(DHT_LINKS_MAX + DHT_LINKS_INBOUND_MAX + LINKS_STRANGERS_MAX < LINKS_MAX);
const _: () = assert!(DHT_DIALS_MAX <= DHT_DIALS_QUEUED_MAX && DHT_DIALS_MAX <= DHT_DIALS_OPEN_MAX);
const _: () = assert!(LOOKUP_TIMEOUT.as_millis() < LOOKUP_TIMEOUT_JOINING.as_millis());
const _: () = assert!(WATCHES_MAX * 34 + 64 < homing_types::limits::MESSAGE_BYTES_MAX);
const _: () = assert!(WATCHES_MAX + 8 < homing_types::limits::CBOR_ITEMS_MAX);
