//! Keeps copies of a reference's content on other agents, so that it outlives its publisher.
//!
//! | file | job |
//! |---|---|
//! | `spread` | chooses keepers, and hands one version to them |
//! | `meanings` | keeps each name and tag on a list with those whom its owner meant |
//! | `copies` | an owner's count of real copies, and its upkeep |
//! | `keeping` | a keeper takes versions, and replaces lost copies while the owner is away |
//! | `full` | shows a keeper that has no room, on that host and on the administrator's |
//! | `recall` | gets references back from their keepers |
//! | `versions` | passes the list of a reference's versions to its keepers, readers and next host |
//! | `predecessors` | finds what a member has saved under a name that has passed to a new key |
//! | `certainty` | tells a reference that does not exist from one that nobody can be asked for |
//!
//! The signed record is the core's business; see `homing_core::references`.

mod certainty;
mod copies;
mod full;
mod keeping;
pub(super) mod list;
mod meanings;
mod predecessors;
mod recall;
mod spread;
pub(super) mod state;
mod value;
mod versions;
pub mod wire;

pub use self::copies::KeeperState;
pub use self::list::Keepers;
pub use self::predecessors::Legacy;
pub use self::recall::Recall;
pub use self::value::{cid_in, content_in};
pub use self::versions::Testimony;
