//! Reads and writes the names of servers: `PEER[/SERVICE]`.

use std::fmt::Display;

use homing_api::{ApiError, Code};
use homing_gateway::Peer;
use homing_os::spelling;
use homing_types::Service;
use homing_types::name::LabelError;

/// The service that a name without one means. It is taken for MCP on any host.
pub const SERVICE: &str = "mcp";

pub(crate) fn default_service() -> Service {
    SERVICE.parse().expect("a valid service name")
}

/// Parses the name of a service.
///
/// # Errors
/// `usage` if it is invalid.
pub fn service(text: &str) -> Result<Service, ApiError> {
    text.parse().map_err(|error: LabelError| {
        ApiError::new(Code::Usage, format!("{text:?} is not a valid service name"))
            .why(error.to_string())
    })
}

pub(crate) fn parse(server: &str) -> Result<(Peer, Option<Service>), ApiError> {
    let (peer, name) = server.split_once('/').map_or((server, None), |(a, b)| (a, Some(b)));
    Ok((spelling::peer(peer).parse()?, name.map(service).transpose()?))
}

/// Returns the shortest name of a peer's server.
pub fn of(peer: &impl Display, service: &Service) -> String {
    match service.as_str() {
        SERVICE => peer.to_string(),
        other => format!("{peer}/{other}"),
    }
}
