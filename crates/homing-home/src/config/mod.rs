//! Layered configuration that tracks the origin of every value.
//!
//! ```text
//! flags  >  HOMING_* environment  >  config.toml  >  default
//! ```
//!
//! The command line also applies [`SavedFlags`], just below the environment. [`keys::KEYS`] defines
//! every setting. An unknown key is an error, so that a typo cannot silently select the default.
//! `HOMING_HOME` and `HOMING_SOCKET` are handled by [`crate::home`].

pub mod anchor;
mod calls;
pub mod declaration;
mod declared;
mod dht;
mod dns;
mod drain;
mod error;
pub mod features;
mod file;
mod fleet;
mod gateway;
mod history;
mod ignored;
pub mod keys;
mod layers;
mod model;
pub mod otlp;
pub mod outbound;
mod public;
mod reader;
pub mod registry;
mod relay_front;
mod resolve;
mod saved;
#[cfg(test)]
mod tests;
pub mod ticket_relays;
mod tun;
mod value;
pub mod variables;

pub use anchor::{AnchorConfig, AnchorKind, contract};
pub use calls::CallsConfig;
pub use dht::{DhtConfig, DhtServer};
pub use dns::{DnsConfig, DnsScope};
pub use error::ConfigError;
pub use file::{replace as replace_file, set, validate};
pub use gateway::GatewayConfig;
pub use history::HistoryConfig;
pub use history::Keeper;
pub use layers::Layers;
pub use layers::peer_hint;
pub use public::{PublicServers, RelayChoice};
pub use registry::{RegistryConfig, RegistryDatabase};
pub use relay_front::RelayFront;
pub use saved::SavedFlags;
pub use tun::TunConfig;
pub use value::{Origin, Setting, Value};

pub use model::{
    AuditConfig, Config, ContentConfig, GossipConfig, LogConfig, MessagesConfig, ReferencesConfig,
    RelayAccess, RelayConfig, TrustConfig,
};
