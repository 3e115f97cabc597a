//! The bottom layer: time, files, processes and formats. Nothing here knows about a node.

pub mod child;
pub mod clock;
pub mod disk;
pub(crate) mod http1;
#[doc(hidden)]
pub mod jsonc;
#[doc(hidden)]
pub mod mcp;
pub mod printable;
pub mod reset;
pub mod shares;
pub mod spelling;
pub(crate) mod task;
pub mod text_file;
