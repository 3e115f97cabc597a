//! Connects unchanged programs to streams: exposed services, the gateway and the TUN device.
//!
//! [`exposure`] serves incoming calls and applies the rules for tools, methods and paths.
//! [`gateway`] carries outgoing ones, and [`tun`] carries packets in both directions.

pub mod exposure;
pub mod gateway;
mod hosts;
pub mod import;
pub mod missing;
pub mod readiness;
pub mod tun;
pub mod tunnels;
