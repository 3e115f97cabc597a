//! The NAT lab: the real `homing` binary in real network namespaces behind real NATs.
//!
//! ```text
//! nat        NAT flavours: expected behaviour and nftables rules
//! topology   a public network, routers behind routers, hosts; moves, cable cuts, rebinding
//! ipv6       public IPv6-only and dual-stack hosts
//! impair     drops, throttles and delays packets on the public network
//! delay      a delay line in user space
//! natcheck   verifies a flavour's behaviour (RFC 5780 with plain UDP sockets)
//! capability checks that this machine can run the lab
//! agent      daemons, relays and commands inside namespaces
//! sockets    TCP sockets inside a namespace, for the test's own servers and clients
//! ```
//! Nothing here links against Homing: the lab uses only the binary and its JSON. Needs root, `ip` and
//! `nft`. The scenarios are in `tests/lab/`; `README.md` says how to run one.

pub mod agent;
pub mod capability;
pub mod delay;
pub mod impair;
pub mod ipv6;
pub mod nat;
pub mod natcheck;
pub mod sockets;
pub mod topology;
