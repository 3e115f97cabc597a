//! The size limit, error codes and method names of JSON-RPC messages.

use homing_api::{ApiError, Code};

/// The largest message, equal to the body limit of the local API. A larger one fails its request.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1_024 * 1_024;

// JSON-RPC 2.0 §5.1.
/// The JSON-RPC error code for text that is not valid JSON.
pub const PARSE_ERROR: i64 = -32_700;
/// The JSON-RPC error code for JSON that is not a valid request.
pub const INVALID_REQUEST: i64 = -32_600;
/// The JSON-RPC error code for a method that the receiver does not offer.
pub const METHOD_NOT_FOUND: i64 = -32_601;
/// The JSON-RPC error code for parameters that the method does not accept.
pub const INVALID_PARAMS: i64 = -32_602;
/// The error code for missing or wrong `Mcp-*` headers (MCP 2026-07-28).
pub const HEADER_MISMATCH: i64 = -32_020;
/// The error code for a protocol version that the server does not speak (MCP 2026-07-28).
pub const UNSUPPORTED_VERSION: i64 = -32_022;
/// The first implementation-defined code; MCP's SDKs use it for a closed connection.
pub(crate) const CONNECTION_CLOSED: i64 = -32_000;

/// The protocol versions that have a handshake.
pub const SESSION_VERSIONS: [&str; 4] =
    ["2024-11-05", "2025-03-26", "2025-06-18", LATEST_SESSION_VERSION];
/// The last of them.
pub const LATEST_SESSION_VERSION: &str = "2025-11-25";
/// The protocol version in which each request stands alone.
pub const STATELESS_VERSION: &str = "2026-07-28";

/// The method with which a stateless client asks what a server speaks.
pub const DISCOVER: &str = "server/discover";
/// The method with which either side checks that the other is there.
pub const PING: &str = "ping";
/// The method with which a client begins a session.
pub const INITIALIZE: &str = "initialize";
/// The notification with which a client completes the handshake.
pub const INITIALIZED: &str = "notifications/initialized";
/// The notification that withdraws an earlier request.
pub const CANCELLED: &str = "notifications/cancelled";
/// The method with which a client subscribes to a server's notifications.
pub const LISTEN: &str = "subscriptions/listen";
/// The method that runs one of a server's tools.
pub const CALL_TOOL: &str = "tools/call";
/// The method that asks a server which tools it offers.
pub const LIST_TOOLS: &str = "tools/list";

/// Returns the error for a message that exceeds the size limit.
pub fn too_large() -> ApiError {
    let message = format!("the message exceeds the limit of {} MiB", MESSAGE_BYTES_MAX >> 20);
    ApiError::new(Code::LimitReached, message).hint("transfer the data in smaller parts")
}
