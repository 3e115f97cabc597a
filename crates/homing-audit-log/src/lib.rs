//! Stores, recovers, reads and verifies an audit log on disk.
//!
//! ```text
//! audit/               mode 0700
//! ├── key              the log's public key (vkey), named after its origin
//! ├── delegation       the identity's signed delegation of that key
//! ├── wal/<base>.wal   frames, each a batch of entries and a signed checkpoint
//! ├── tile/…           full tiles and bundles (C2SP tlog-tiles), derived from the frames
//! ├── cosigned.json    the latest checkpoint cosigned by peers
//! ├── witnessed        the latest checkpoint cosigned by external witnesses
//! ├── pending          facts recorded while waiting for witnesses at startup
//! └── lock             held by the writer
//! ```
//! A batch is acknowledged after one write and one `fdatasync`. A separate thread writes tiles, and
//! a segment is deleted only when its tiles are durable. After a crash, the log consists of its
//! complete frames. [`Log`] writes; [`Reader`] reads from any process. The formats are defined in
//! `homing_core::audit`. [`Copies`] stores the logs of other agents, and [`Logs`] reads all logs of
//! one agent as one.

mod admission;
mod copies;
mod copy;
mod earlier;
mod error;
mod export;
mod history;
mod job;
mod kept_versions;
pub mod limits;
mod log;
mod logs;
mod pending;
mod reader;
mod recovery;
mod retry;
mod review;
mod tiler;
mod version_proofs;
mod versions;
mod wal;
mod writer;

pub use copies::{Copies, Quota};
pub use earlier::{earlier_logs, recalled_size, set_aside_if_stolen, store_recalled};
pub use error::LogError;
pub use export::{ExportSummary, export};
pub use job::Ack;
pub use kept_versions::KeptVersions;
pub use log::{Log, LogKeys, Options};
pub use logs::Logs;
pub use pending::pending_updates;
pub use reader::{Cosigned, ReadError, Reader};
pub use review::{Progress, ReviewError, ReviewSummary, Source, review};
pub use versions::{LoggedVersion, VersionIndex};
