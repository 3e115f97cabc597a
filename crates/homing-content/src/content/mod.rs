//! Content-addressed files and folders, exchanged with trusted peers.
//!
//! ```text
//! publish ──hash, copy──► store ──service "content"──► groups with proofs ──► keepers
//! fetch   ◄── destination ◄──hash── store ◄──verify each 16 KiB──┘ from up to four holders at once
//! ```
//! A CID is the BLAKE3 hash of a file, or of a folder's manifest. Every 16 KiB group is verified
//! before it is written or sent, so a failing holder can be replaced without losing progress. See
//! `spec/16-content.md` and decision 010.

mod audiences;
mod copy;
mod counts;
mod crowd;
mod download;
mod durable;
mod fetch;
pub mod folder;
mod holdings;
pub mod keepers;
mod limits;
mod local;
mod meter;
mod names;
mod passing;
mod pipe;
mod role;
mod scrub;
mod serve;
mod store;
pub mod tree;
mod upkeep;
pub mod wire;

pub use self::copy::hash as id_of_file;
pub use self::download::{FetchSpec, FetchSummary, Purpose};
pub use self::meter::Meter;
pub use self::role::{Content, Settings};
pub use self::store::import::{Added, Draft, Selection};
pub use self::store::shelves::Shelves;
pub use self::store::versions::Label;
