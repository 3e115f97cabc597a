//! Gateway limits and timeouts.

use std::time::Duration;

/// Concurrent connections, if there are descriptors for them. More wait in the listen queue.
pub const CONNECTIONS_MAX: usize = 16_384;
/// The connections that are accepted even if they take the last descriptors, which `status` reports.
pub const CONNECTIONS_MIN: usize = 2_048;
/// The length of the listen queue, which is also the most that Linux grants by default.
pub const LISTEN_QUEUE_MAX: i32 = 4_096;
/// The maximum request header size, twice that of common servers. Larger requests get a 431.
pub const HEAD_BYTES_MAX: usize = 64 * 1_024;
/// The maximum size of a response's head or trailers, which is all that hyper's HTTP/1 buffer holds.
pub const RESPONSE_HEAD_BYTES_MAX: usize = 408 * 1_024;
/// The fields of an HTTP/1 head: 1,000, and room for those that the proxies add. hyper does not
/// initialise its table of them, so unused ones cost no time.
pub const FIELDS_MAX: usize = 1_024;
/// How long a body waits for `100 Continue`, which old servers never send. curl waits as long.
pub const CONTINUE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the rest of an upload is discarded after its response, as in nginx.
pub const LINGER_MAX: Duration = Duration::from_secs(30);
/// How long such an upload may pause.
pub const LINGER_IDLE_MAX: Duration = Duration::from_secs(5);
/// The silence after which an HTTP/2 server is pinged. gRPC servers end the calls of a client that
/// pings more often than every five minutes.
pub const HTTP2_PING: Duration = Duration::from_secs(6 * 60);
/// The window of an HTTP/2 connection, the largest there is (RFC 9113 §6.9.1). Each request's own
/// window bounds its unread data, so one whose reader lags must not hold up the others. `h2` also
/// ends a connection whose unread small frames, at 256 bytes each, exceed half of this.
/// So a connection holds at most 1 MiB for each of its 256 requests, or 2 MiB for each response, and
/// up to 1 GiB for the frames if all of them stall on tiny messages.
pub const HTTP2_WINDOW_BYTES: u32 = u32::MAX >> 1;
/// The timeout for request headers, including idle time between requests.
pub const HEAD_MAX: Duration = Duration::from_secs(30);
/// The timeout for the first byte, or for a whole SOCKS request.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The connect timeout for hosts outside the mesh.
pub const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Concurrent requests per HTTP/2 connection. Further ones wait.
pub const REQUESTS_PER_CONNECTION_MAX: u32 = 256;
/// Idle connections kept to each host outside the mesh; further ones are closed.
pub const IDLE_CONNECTIONS_MAX: usize = 32;
/// How long an idle connection to a web server is kept.
pub const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long an idle stream is kept. Its host would close it after 30 s.
pub const STREAM_IDLE_MAX: Duration = Duration::from_secs(28);
/// The idle connections to one service that are kept for that long.
pub const LONG_IDLE_MAX: usize = 256;
/// How long further ones are kept. Each takes a place at its host that another caller may need.
pub const SURPLUS_IDLE_MAX: Duration = Duration::from_secs(5);
/// How long a safe request may be unacknowledged before its host is probed. Its stream would wait
/// for minutes, which suits only a request that has arrived.
pub const DELIVERY_PATIENCE: Duration = Duration::from_secs(11);
/// Requests that follow each other this closely have that long too, even if they are not safe.
pub const BACK_TO_BACK: Duration = Duration::from_millis(50);
/// How long a connection that may close unannounced can have been idle and still carry a request
/// that cannot be repeated. gunicorn closes one after 2 s.
pub const SERVER_FRESH_IDLE_MAX: Duration = Duration::from_secs(1);
/// How long requests may go on reaching the previous holder of a name over pooled streams.
pub const HOLDER_CACHE: Duration = Duration::from_millis(50);
/// Services of agents that have pools. At the limit, the longest unused pool is dropped.
pub const POOLED_PEERS_MAX: usize = 4_096;
/// The shortest time between two looks for expired streams.
pub const SWEEP_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long an HTTP/2 request waits to share the stream that another one is opening.
pub const SHARE_WAIT_MAX: Duration = Duration::from_millis(250);
/// A request with a longer body is an upload, which waits until its stream is open.
pub const SMALL_BODY_BYTES_MAX: u64 = 256 * 1_024;
/// The most of a request body that is kept for another attempt. Longer bodies are sent only once.
pub const REPLAY_BYTES_MAX: usize = 1_024 * 1_024;
/// The same for a request to a web server. It is less, because peers decide how many there are.
pub const SERVER_REPLAY_BYTES_MAX: usize = 64 * 1_024;
/// How long a JSON request to a tag is held back to find the work that it continues.
pub const READ_AHEAD_MAX: Duration = Duration::from_secs(1);
/// The same for a request of MCP or A2A, whose server needs the whole body in any case.
pub const AGENT_READ_AHEAD_MAX: Duration = Duration::from_secs(10);
/// Tasks, questions and contexts whose host is remembered. At the limit, the half that has been
/// unused for longer is forgotten.
pub const AFFINITIES_MAX: usize = 65_536;
/// The same for MCP sessions, each of which takes about 2 KiB.
pub const SESSIONS_MAX: usize = 16_384;
/// The same for the paths at which a service has turned out to speak MCP or A2A.
pub const AGENT_PATHS_MAX: usize = 4_096;
/// The members that are asked for an unknown A2A context, which the client may have just made up.
/// For other work, all members that the caller knows are asked.
pub const CONTEXT_ASKS_MAX: usize = 8;
/// How long a cancellation or deletion may take at such a server.
pub const FORMER_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often one request moves its session, and how many servers each move tries.
pub const MOVES_MAX: usize = 3;
/// How long a move may take, with the wait for a successor and the start of its server.
pub const MOVE_MAX: Duration = Duration::from_secs(90);
/// How long a step of a replay waits for the end of a body whose response it has read.
pub const BODY_END_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long calls wait after a move for the standing stream, whose head a server may hold back.
pub const FEED_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a call whose stream has broken waits for its host, if its server can resume it.
pub const RESUME_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a session's broken standing stream waits for its own host, which may only be restarting.
pub const RETURN_WAIT_MAX: Duration = Duration::from_secs(3);
/// The first pause before such a stream is opened again. It grows by a quarter each time.
pub const REOPEN_PAUSE_FIRST: Duration = Duration::from_millis(250);
/// The longest such pause.
pub const REOPEN_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often a stateless subscription looks whether its host drains. That needs no traffic.
pub const HOST_POLL: Duration = Duration::from_millis(500);
/// The most of an MCP event that is held until its end. A longer one passes in pieces.
pub const EVENT_BYTES_MAX: usize = homing_mcp::wire::MESSAGE_BYTES_MAX;
/// A tunnel whose first request has a longer head carries plain bytes.
pub const DETECTION_BYTES_MAX: usize = HEAD_BYTES_MAX;
/// So does one whose first request has more fields, which few servers would accept.
pub const DETECTION_FIELDS_MAX: usize = 128;
/// How long a tunnel waits for the rest of what may be a request.
pub const DETECTION_WAIT_MAX: Duration = Duration::from_millis(500);
/// The services that are remembered to speak MCP or A2A. At the limit, all are learnt again.
pub const AGENT_SERVICES_MAX: usize = 4_096;
/// How long a tunnel's first stream is kept for its first request. Its host waits for 30 s.
pub const FIRST_STREAM_AGE_MAX: Duration = Duration::from_secs(5);
/// How often a half-closed client is checked for a full close.
pub const CLOSE_PROBE_PERIOD: Duration = Duration::from_millis(250);
/// The checks without a byte of the response after which it counts as closed: two minutes.
pub const CLOSE_PROBES_MAX: u32 = 480;
/// A longer line of an event stream does not announce an endpoint.
pub const ENDPOINT_LINE_BYTES_MAX: usize = 4_096;
/// The copy buffer size for each direction of a tunnel.
pub const CHUNK_BYTES_MAX: usize = 64 * 1_024;
/// How long a refused connection is drained, so that the client sees the response.
pub const DRAIN_MAX: Duration = Duration::from_secs(1);
/// The most bytes drained from a refused connection.
pub const DRAIN_BYTES_MAX: u64 = 64 * 1_024;
/// Attempts to find a connection in the socket table, which can skip rows while it changes.
pub const OWNER_LOOKUPS_MAX: usize = 3;

const _: () = assert!(SMALL_BODY_BYTES_MAX < REPLAY_BYTES_MAX as u64, "it can be sent again");
const _: () = assert!(STREAM_IDLE_MAX.as_secs() < HEAD_MAX.as_secs(), "the gateway closes first");
const _: () = assert!(HTTP2_PING.as_secs() > 5 * 60, "gRPC's shortest interval between pings");
const _: () = assert!(HEAD_BYTES_MAX >= 8 * 1_024, "hyper's minimum buffer size");
