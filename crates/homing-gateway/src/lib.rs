//! A loopback port through which unmodified programs reach peers' services.
//!
//! ```text
//! program ──TCP──► serve: owner of the socket? ──0x05──► socks ────────────────┐
//!                            │                                                 ├──► tunnel ──► Mesh::open
//!                            └──HTTP──► http: guard ──CONNECT, Upgrade─────────┘        └──► TCP elsewhere
//!                                         └──/@PEER/SERVICE/…, http://NAME.agent.internal──► upstream ──► pool
//! ```
//! HTTP inside a tunnel to a peer goes to `upstream` too: see [`PeerTunnel`].
//!
//! Only the daemon's user and root may connect (checked on Linux), and requests from web pages are
//! refused. See `docs/reference/gateway.md`. Trust, names and transport are hidden behind [`Mesh`].
//!
//! Exposed services share the duties of a proxy: [`hop`], [`client`] and [`downstream`].

mod affinity;
mod answer;
mod base;
pub mod client;
mod connection;
pub mod downstream;
mod early;
mod endpoint;
mod exchange;
mod expectation;
mod external;
mod failure;
mod flushing;
mod forwarded;
mod guard;
mod headers;
pub mod hop;
mod http;
mod http1;
mod kept;
pub mod limits;
mod local;
mod mesh;
pub mod outcome;
mod owner;
mod pool;
mod problem;
mod received;
mod replay;
mod repoll;
mod running;
mod seldom;
mod serve;
mod sessions;
pub mod site;
mod socks;
mod splice;
mod target;
mod tunnel;
mod unshared;
mod upload;
mod upstream;

pub use homing_retry::Call;
pub use http::MESH_ONLY_USER;
pub use local::{LocalResponse, LocalServer, TOOLS_PATH};
pub use mesh::{Holder, Host, Mesh, MeshStream, Replica};
pub use owner::{ForwardOwners, check_sender};
pub use seldom::seldom;
pub use serve::{Gateway, Settings, listen, serve};
pub use splice::splice;
pub use target::{Peer, Target, ZONE};
pub use tunnel::{Choice, PeerTunnel};
