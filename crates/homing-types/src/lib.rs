//! Homing's basic types: IDs, keys, addresses, names, signed records and their encodings. This
//! crate contains no protocol logic or I/O.
//!
//! ```text
//! identity.json ──► IdentityKey ──► PublicKey ──SHA-256──► NodeId ──first 15 bytes──► Address (fd…)
//!                        │
//!                        └─ signs ─► AgentRecord, Statement      (COSE_Sign1 over deterministic CBOR)
//! bytes from a peer ──► Unverified… ──verify(now)──► verified type ──► the core
//! ```
//! Start with [`key`], [`node_id`] and [`address`], then [`cbor`], [`sign1`] and [`record`]. The
//! formats are specified in `spec/`.
//!
//! ```
//! use homing_types::{Address, IdentityKey};
//!
//! let key = IdentityKey::from_seed([7; 32]);
//! let address = Address::of(&key.node_id());
//! assert!(address.to_string().starts_with("fd"));
//! // The same key gives the same address on any machine.
//! assert_eq!(address, Address::of(&IdentityKey::from_seed([7; 32]).node_id()));
//! ```

pub mod address;
pub mod attestation;
pub mod backoff;
pub mod causes;
pub mod cbor;
pub mod certificate;
pub mod cid;
pub mod content_id;
pub mod derived;
pub mod fleet;
pub mod identity;
mod invalid_value;
pub mod ip;
pub mod ipns;
pub mod jws;
pub mod key;
pub mod limits;
pub mod message;
pub mod multibase;
pub mod name;
pub mod node_id;
pub mod permit;
pub mod pointer;
pub mod rate;
pub mod record;
pub mod reference;
pub mod relay;
pub mod root;
mod secrets;
pub mod service_protocol;
pub mod sign1;
pub mod statement;
pub mod text;
pub mod ticket;
pub mod time;
pub mod verification;

pub use address::Address;
pub use causes::with_causes;
pub use certificate::{Certificate, Generation, Rank};
pub use cid::Cid;
pub use content_id::ContentId;
pub use invalid_value::InvalidValue;
pub use ipns::{IpnsError, IpnsName, IpnsRecord};
pub use key::{IdentityKey, InstanceId, PublicKey, Signature};
pub use message::{MessageId, Topic};
pub use name::{Name, Service};
pub use node_id::NodeId;
pub use record::{AgentRecord, Record, RecordError, Seq, UnverifiedRecord};
pub use reference::{Reference, ReferenceError, ReferenceName};
pub use relay::RelayRef;
pub use root::RootKey;
pub use service_protocol::{ServiceProtocol, ServiceProtocols};
pub use statement::{Scope, Statement, StatementError, StatementKind, UnverifiedStatement};
pub use ticket::Ticket;
pub use time::{Mono, Now, Wall};
