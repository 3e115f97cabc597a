//! Transport limits and timeouts.

use std::time::Duration;

/// The event queue length. A full queue applies backpressure to peers.
pub const EVENTS_MAX: usize = 1_024;
/// The send queue length per link. Overflow closes the link.
pub const LINK_QUEUE_MESSAGES_MAX: usize = 256;
/// Concurrent incoming handshakes per endpoint, enough for all its peers at once. Further ones are
/// ignored until they repeat their first packet.
pub const HANDSHAKES_MAX: usize = 1_024;
/// The concurrent handshakes from which clients must validate their address (QUIC retry). Each
/// admitted endpoint allows one more, up to half of [`HANDSHAKES_MAX`].
pub const HANDSHAKES_UNCHECKED_MAX: usize = 32;
/// The timeout for a stream's header. While places are scarce, it is also that for a handshake, and
/// again for the connection's first stream.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The free places below which slow handshakes are dropped.
pub(crate) const HANDSHAKES_FREE_MIN: usize = HANDSHAKES_MAX / 4;
/// The longest that any step of an incoming connection takes. It is a link's idle timeout.
pub(crate) const HANDSHAKE_STEP_MAX: Duration = Duration::from_secs(30);
/// How long an incoming connection waits for the core to admit its endpoint, unless the core is behind.
pub const ADMIT_GRACE: Duration = Duration::from_millis(500);
/// The queued events from which the core is behind.
pub(crate) const EVENTS_BEHIND: usize = 32;
/// How often a link that waits for an answer looks whether its packets are acknowledged.
pub(crate) const ANSWER_CHECK_PERIOD: Duration = Duration::from_millis(250);
/// The same after a long wait.
pub(crate) const ANSWER_CHECK_PERIOD_MAX: Duration = Duration::from_secs(2);
/// How long the core has to close the links of an expelled endpoint.
pub const EXPEL_GRACE: Duration = Duration::from_secs(2);
/// The total timeout of a dial. The core expects a result within 10 s.
pub const DIAL_TIMEOUT: Duration = Duration::from_millis(9_500);
/// The timeout for discovering the key at a socket address.
pub const WHOIS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the other addresses have once the wrong node has answered at one. It delays the news of a
/// restart, so it covers only a handshake across an ocean.
pub const WHOIS_STRAGGLERS: Duration = Duration::from_millis(400);
/// The addresses queried concurrently in one dial.
pub const WHOIS_ADDRESSES_MAX: usize = 16;
/// The timeout for fetching a relay's record.
pub const WELL_KNOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of `/.well-known/homing`.
pub const WELL_KNOWN_BYTES_MAX: usize = 4_096;
/// The time that a proxy has to open a tunnel to a relay, beyond what its last one took.
pub const PROXY_TIMEOUT: Duration = Duration::from_secs(5);
/// What is assumed of the last one if there was none. The proxy's own DNS may be slow.
pub(crate) const PROXY_FIRST_TUNNEL: Duration = Duration::from_secs(7);
/// The maximum request header size at the local relay.
pub const PROXY_HEAD_BYTES_MAX: usize = 4_096;
/// Connections to the local relay that have not shown its password. The oldest is closed.
pub const PROXY_STRANGERS_MAX: usize = 128;
/// Concurrent connections that have shown it. Further ones wait.
pub const PROXY_CONNECTIONS_MAX: usize = 64;
/// The delay after the local relay fails to accept a connection.
pub const PROXY_ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The timeout for establishing a stream connection. It begins again while the peer is only busy.
pub const STREAM_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the reply to a stream header. It begins again while the peer is only busy.
pub const STREAM_REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Stream connections per endpoint. A peer normally has one each way, plus a replacement.
pub const STREAM_CONNECTIONS_MAX: usize = 8;
/// The round trip from which a link counts as lagging, so that its peer may be overloaded.
pub(crate) const RTT_LAGGING: Duration = Duration::from_millis(500);
/// How long a new stream waits for a silent peer when [`STREAMS_PER_CONNECTION_MAX`] is reached.
pub const STREAM_PLACE_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent streams per connection. Further ones wait, and unused ones cost nothing.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 16_384;
/// The streams that a peer is allowed. noq hands back closed ones only once they exceed an eighth
/// of this, so after earlier use only the rest is certain.
pub(crate) const STREAM_CREDIT: u32 = STREAMS_PER_CONNECTION_MAX + STREAMS_PER_CONNECTION_MAX / 7;
const _: () = assert!(STREAM_CREDIT - STREAM_CREDIT / 8 >= STREAMS_PER_CONNECTION_MAX);
/// The unread bytes that any connection may buffer, including one from an untrusted node. A link
/// uses one stream, whose window is 1.25 MB.
pub const LINK_WINDOW_BYTES: u32 = 2 << 20;
/// The unread bytes that all application streams of one connection may buffer at first. It
/// grows with their windows and around stalled readers.
pub const STREAMS_WINDOW_BYTES: u32 = 64 << 20;
/// The application streams that a link shares its connection with. Their windows of 1.25 MB each
/// add up to less than 10 MB, which bounds the data that can be queued beside the link's messages.
pub(crate) const STREAMS_BESIDE_LINK_MAX: u64 = 7;
/// How long streams survive their peer's silence: an outage of two minutes, and the reconnect after
/// it. It is QUIC's idle timeout for their connections, and includes time asleep.
pub const STREAM_OUTAGE_MAX: Duration = Duration::from_secs(130);
/// How long the peer has to answer after a longer sleep. On the same machine, it has slept too.
pub(crate) const STREAM_WAKE_GRACE: Duration = Duration::from_secs(1);
/// How long a new stream waits for a doubted connection to answer, before it dials another.
pub(crate) const STREAM_DOUBT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long streams survive the link of a peer that seems to have exited. If only its connection to the
/// relay was reset, it is back sooner.
pub(crate) const STREAM_EXIT_GRACE: Duration = Duration::from_secs(11);
/// The time without an acknowledgement from which a connection without a link is pinged.
pub(crate) const STREAM_PING_AFTER: Duration = Duration::from_secs(2);
/// The longest time between a killed peer's last message and its departure from a relay. A link in
/// use has a message every 0.8 s, and a relay's shortest timeout is 2 s. That one needs a full send
/// buffer, and the next takes over 10 s, so the link of silent streams may be given longer.
pub(crate) const DEPARTURE_GAP_MAX: Duration = Duration::from_millis(1_100);
/// How long a departure is remembered at least.
pub(crate) const DEPARTURE_MEMORY: Duration = Duration::from_secs(30);
/// The departures that are remembered for one relay. Further ones look like outages.
pub(crate) const DEPARTURES_MAX: usize = 4_096;
/// How long a connection without a link must have sent no stream data before it may be let go. The
/// last bytes of a closed stream may need to be sent again.
pub(crate) const STREAM_LINGER: Duration = Duration::from_secs(4);
/// How often a stream connection without a link is checked.
pub const STREAM_CHECK_PERIOD: Duration = Duration::from_millis(500);
/// The timeout for flushing a link before closing it.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a link that is closed as a duplicate waits for the peer's last messages.
pub(crate) const DUPLICATE_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a superseded instance has to acknowledge the close of its link before its streams are
/// reset. At least four round trips are allowed.
pub const SUPERSEDED_GRACE: Duration = Duration::from_millis(500);
/// The timeout for closing the endpoints, which cuts QUIC's draining period short.
pub const DOOR_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often to check whether the UDP ports have been released.
pub const PORT_FREE_POLL: Duration = Duration::from_millis(2);
/// The number of relays cached from other agents' records.
pub const LEARNT_RELAYS_MAX: usize = 1_024;
/// The relays that one door is connected to, its own and its peers' together.
pub(crate) const UPLINKS_MAX: usize = 128;
/// The packets, or batches of packets, that may wait for one relay.
pub(crate) const UPLINK_QUEUE_MAX: usize = 256;
/// The same for the relay that this node serves. The node answers all its members at once, and no
/// network lies in between. A lost packet would cost a member seconds, and then its link.
pub(crate) const UPLINK_QUEUE_OWN: usize = 4_096;
/// The further places for pings and their answers. A relay drops a client that does not answer.
pub(crate) const UPLINK_QUEUE_RESERVE: usize = 8;
/// The packets from all relays that may wait for iroh.
pub(crate) const INBOUND_QUEUE_MAX: usize = 1_024;
/// The same at a relay's node, to which all its members may write at once.
pub(crate) const INBOUND_QUEUE_OWN: usize = 4_096;
/// The size of what may take those further places. Batches have up to 64 KiB, and would take 400 MB.
pub(crate) const OWN_QUEUE_PACKET_BYTES_MAX: usize = 1_500;
/// The frames that are written at once.
pub(crate) const UPLINK_BATCH_MAX: usize = 32;
/// The timeout for TCP to a relay. It ends before the kernel's SYNs are more than 2 s apart.
pub(crate) const RELAY_TCP_TIMEOUT: Duration = Duration::from_millis(3_900);
/// The same while the other door is trying too. It ends before the SYN is repeated.
pub(crate) const RELAY_TCP_TIMEOUT_BRIEF: Duration = Duration::from_millis(900);
/// The timeout for the handshake with a relay.
pub(crate) const UPLINK_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first connection to a relay may take before the relay counts as down. It also applies
/// to a second connection beside a silent one, if there is no other relay.
pub(crate) const UPLINK_SLOW: Duration = Duration::from_secs(3);
/// How long the only relay counts as busy while it is silent, but its port accepts connections.
pub(crate) const UPLINK_BUSY_MAX: Duration = Duration::from_secs(15);
/// How long no relay must have accepted a connection, and no peer have spoken, before calls stop
/// waiting for them. A relay restarts sooner.
pub(crate) const CUT_OFF_AFTER: Duration = Duration::from_millis(2_500);
/// How long a relay may be silent before it is pinged. It pings an idle client every 16 to 20 s.
pub(crate) const UPLINK_SILENCE_MAX: Duration = Duration::from_secs(25);
/// How long a connection to another node's relay outlasts its last packet.
pub(crate) const UPLINK_IDLE: Duration = Duration::from_secs(30);
/// The endpoints whose relay is remembered. Packets for further ones go to all our relays.
pub(crate) const ROUTES_MAX: usize = 65_536;
/// How long a route outlasts its last packet. QUIC sends one every 5 s.
pub(crate) const ROUTE_IDLE: Duration = Duration::from_secs(60);
/// The packets that may go unanswered before a route is doubted.
pub(crate) const ROUTE_UNANSWERED_MAX: u8 = 3;
/// How long a doubted route has to answer before other relays are tried as well.
pub(crate) const ROUTE_PATIENCE: Duration = Duration::from_millis(300);
/// The same before a relay is tried that was left as throttled.
pub(crate) const ROUTE_PATIENCE_AVOIDING: Duration = Duration::from_secs(1);
/// How long a route must be silent to be replaced by another on which the endpoint is heard.
pub(crate) const ROUTE_SWITCH_AFTER: Duration = Duration::from_millis(100);
/// The parsed endpoint keys that the local relay keeps for each door, and an uplink to this node's
/// own relay.
pub(crate) const KEYS_CACHED: usize = 1_024;
/// The same for an uplink to another node's relay.
pub(crate) const KEYS_CACHED_REMOTE: usize = 128;
/// The usual pause before a relay is tried again while no other works. It is twice as long for a
/// server that answers but does not let us in.
pub const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// The longest pause before a relay is tried again while another one works.
pub const PROBE_PERIOD_IDLE: Duration = Duration::from_secs(5);
/// The shortest time that a relay has to answer a ping, and then to accept a new connection.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The first pause before a relay is tried again. It doubles with each failure.
pub const PROBE_AGAIN: Duration = Duration::from_millis(250);
/// The delay between a network change notification and reading the new state.
pub const NETWORK_DEBOUNCE: Duration = Duration::from_millis(20);
/// The retry delay after failing to read kernel notifications.
pub const NETLINK_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The delay before links are probed after a network change. iroh rebinds after 250 ms, and earlier
/// packets are lost.
pub const REBIND_DELAY: Duration = Duration::from_millis(300);
/// The initial round-trip estimate, the same as Chromium's. With the 333 ms of RFC 9002 §6.2.2, a
/// lost first packet would cost a second. On slower paths the first packet is sent twice.
pub const RTT_FIRST_GUESS: Duration = Duration::from_millis(100);
/// The interval between a public node's keep-alives; shorter than the 5 s that iroh insists on.
pub(crate) const KEEP_ALIVE_PUBLIC: Duration = Duration::from_millis(4_850);
/// The links that get theirs at once.
pub(crate) const KEEP_ALIVE_BATCH: usize = 32;
/// How long the main door goes on asking for its external address after its last relayed link.
pub(crate) const DISCOVERY_LINGER: Duration = Duration::from_secs(10);
/// How often it asks after that. Each time costs 11 kB, and a link that needs the answer asks anyway.
pub(crate) const DISCOVERY_PERIOD_IDLE: Duration = Duration::from_secs(3_600);
/// How often to check whether the machine was suspended, if the kernel does not say so.
pub const SUSPEND_CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The shortest pause that counts as a suspend. NAT mappings survive anything shorter.
pub const SLEEP_MIN: Duration = Duration::from_secs(1);
/// The time without running from which a process was paused. It is less than a peer keeps a silent path.
pub(crate) const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The longest pause before a relay that denies access is asked again with the same proof.
pub const PROBE_DENIED: Duration = Duration::from_secs(30);
/// The timeout for each address discovery port during NAT classification.
pub const MAPPING_TIMEOUT: Duration = Duration::from_millis(1_500);

/// How often NAT classification is tried at one public address.
pub(crate) const MAPPING_ATTEMPTS: u8 = 3;
/// The interval between batches of ten port prediction probes.
pub const PROBE_TICK: Duration = Duration::from_millis(10);
/// The retransmission interval for the choice of a port pair.
pub const SETTLE_TICK: Duration = Duration::from_millis(50);
/// The interval between probe rounds from behind a symmetric NAT.
pub const OPENING_PERIOD: Duration = Duration::from_millis(700);
/// The idle timeout of a predicted port pair. iroh pings a path every 5 s and drops it after 15 s.
pub const FORWARDER_IDLE: Duration = Duration::from_secs(20);
/// The socket buffer size requested for a forwarder.
pub const FORWARDER_QUEUE_BYTES: usize = 4 << 20;
/// The smallest MTU that carries QUIC over IPv4: 1,200 bytes (RFC 9000 §14) and two headers.
pub const MTU_V4_MIN: u32 = 1_228;
/// The smallest step of the search for a path's packet size. It is over half the range from 1,200 to
/// 1,452 bytes, so the search tries 1,452 first, and 1,325 if that is lost.
pub(crate) const MTU_STEP_BYTES: u16 = 127;
/// The front door's packet size, which any relay carries. It leaves room behind a padded first packet.
/// Without that, noq 1.7 cannot finish closing a half-open connection on an endpoint that has no UDP
/// socket, and repeats the close without a pause for up to a minute.
pub(crate) const FRONT_PACKET_BYTES: u16 = 1_452;
/// How long a predicted path is advertised to iroh, which probes new paths for 4 s.
pub const SHOWN_FOR: Duration = Duration::from_secs(4);

const _: () = assert!(DIAL_TIMEOUT.as_millis() < 10_000);
const _: () = assert!(WHOIS_TIMEOUT.as_millis() + 5_000 < DIAL_TIMEOUT.as_millis());
const _: () = assert!(WELL_KNOWN_TIMEOUT.as_millis() + 5_000 < DIAL_TIMEOUT.as_millis());
