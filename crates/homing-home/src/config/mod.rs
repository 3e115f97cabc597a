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
mod attest;
mod audit;
mod calls;
pub mod declaration;
mod declared;
mod dht;
mod dns;
mod error;
mod file;
mod gateway;
mod groups;
mod ignored;
pub mod keys;
mod layers;
pub mod otlp;
pub mod outbound;
mod public;
mod reader;
pub mod registry;
mod relay;
mod saved;
mod settings;
pub mod shown;
#[cfg(test)]
mod tests;
pub mod ticket_relays;
mod tun;
mod value;
pub mod variables;

pub use anchor::{AnchorConfig, AnchorKind, contract};
pub use attest::AttestSettings;
pub use audit::{AuditSettings, Keeper};
pub use calls::CallsConfig;
pub use declared::OfferSettings;
pub use dht::{DhtConfig, DhtServer};
pub use dns::{DnsConfig, DnsScope};
pub use error::ConfigError;
pub use file::{replace as replace_file, set};
pub use gateway::GatewayConfig;
pub use groups::{
    ContentConfig, GossipConfig, LogConfig, MessagesConfig, ReferencesConfig, TrustConfig,
};
pub use layers::Layers;
pub use layers::peer_hint;
pub use public::{PublicServers, RelayChoice};
pub use registry::{RegistryDatabase, RegistrySettings};
pub use relay::{RelayAccess, RelaySettings};
pub use saved::SavedFlags;
pub use settings::{PublicAddress, Settings};
pub use tun::TunConfig;
pub use value::{Origin, Setting, Value};
