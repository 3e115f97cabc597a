//! Port prediction between core and shell; see [`crate::ports`].

use std::net::{Ipv4Addr, SocketAddrV4};

use homing_types::InstanceId;

use crate::ids::LinkId;

/// A port prediction instruction for the shell.
#[derive(Clone, PartialEq, Eq)]
pub enum PortRequest {
    /// Opens a UDP socket and discovers its public address; answered by [`PortEvent::Measured`].
    Measure {
        /// The ID of the attempt.
        attempt: u64,
    },
    /// Probe random ports of `ip` from the measured socket. Ends in [`PortEvent::Through`] or [`PortEvent::Failed`].
    Knock {
        /// The ID of the attempt.
        attempt: u64,
        /// The peer's main door.
        endpoint: InstanceId,
        /// Authenticates the probes.
        secret: [u8; 32],
        /// The address of the peer's NAT.
        ip: Ipv4Addr,
    },
    /// Opens NAT mappings towards `at`, then ends like `Knock`. Uses the attempt's measured socket if
    /// there is one; otherwise opens many sockets and reports [`PortEvent::Fanned`].
    Fan {
        /// The ID of the attempt.
        attempt: u64,
        /// The peer's main door.
        endpoint: InstanceId,
        /// Authenticates the probes.
        secret: [u8; 32],
        /// The public address of the peer's socket.
        at: SocketAddrV4,
    },
    /// Briefly advertises the peer's forwarder address as ours, so that the peer's QUIC stack opens
    /// a path through the forwarder.
    Show {
        /// The attempt that found the path.
        attempt: u64,
        /// A loopback address of the peer's machine.
        entry: SocketAddrV4,
    },
    /// Abandons an attempt.
    Drop {
        /// The ID of the attempt.
        attempt: u64,
    },
    /// Drops every predicted path after a network change.
    EndAll,
}

impl std::fmt::Debug for PortRequest {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PortRequest::Measure { attempt } => write!(out, "Measure({attempt:x})"),
            PortRequest::Knock { attempt, ip, .. } => write!(out, "Knock({attempt:x} at {ip})"),
            PortRequest::Fan { attempt, at, .. } => write!(out, "Fan({attempt:x} at {at})"),
            PortRequest::Show { entry, .. } => write!(out, "Show({entry})"),
            PortRequest::Drop { attempt } => write!(out, "Drop({attempt:x})"),
            PortRequest::EndAll => out.write_str("EndAll"),
        }
    }
}

/// A port prediction result from the shell.
#[derive(Clone)]
pub enum PortEvent {
    /// A link switched between a relayed and a direct path.
    Relayed {
        /// The affected link.
        link: LinkId,
        /// Whether it now uses a relay.
        relayed: bool,
    },
    /// The answer to [`PortRequest::Measure`].
    Measured {
        /// The ID of the attempt.
        attempt: u64,
        /// The socket's public address and a fresh secret; `None` if discovery failed.
        found: Option<(SocketAddrV4, [u8; 32])>,
    },
    /// The sockets of [`PortRequest::Fan`] are open and have sent their packets.
    Fanned {
        /// The ID of the attempt.
        attempt: u64,
        /// This node's public IP; `None` if it is unknown or too few sockets could be opened.
        ip: Option<Ipv4Addr>,
    },
    /// A working port pair was found and is being forwarded.
    Through {
        /// The ID of the attempt.
        attempt: u64,
        /// The loopback address of the local forwarder.
        entry: SocketAddrV4,
    },
    /// No working port pair was found.
    Failed {
        /// The ID of the attempt.
        attempt: u64,
    },
    /// A predicted path is no longer in use.
    Ended {
        /// The ID of the attempt.
        attempt: u64,
    },
}

impl std::fmt::Debug for PortEvent {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PortEvent::Relayed { link, relayed } => write!(out, "Relayed({} {relayed})", link.0),
            PortEvent::Measured { attempt, found } => {
                write!(out, "Measured({attempt:x} {:?})", found.map(|(at, _)| at))
            }
            PortEvent::Fanned { attempt, ip } => write!(out, "Fanned({attempt:x} {ip:?})"),
            PortEvent::Through { attempt, entry } => write!(out, "Through({attempt:x} {entry})"),
            PortEvent::Failed { attempt } => write!(out, "Failed({attempt:x})"),
            PortEvent::Ended { attempt } => write!(out, "Ended({attempt:x})"),
        }
    }
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortCounts {
    /// Attempts in any role.
    pub attempts: u64,
    /// Attempts that found a port pair.
    pub found: u64,
    /// Offers from peers that this node declined.
    pub declined: u64,
}
