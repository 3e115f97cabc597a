//! Fuzz targets for every decoder.
//!
//! Run one with `cargo +nightly fuzz run NAME`, and minimise its corpus with `cargo +nightly fuzz
//! cmin NAME` before committing. Add crashing inputs to the corpus along with the fix. Each crate's
//! `tests/corpus` replays the corpora on stable Rust.
//!
//! The first line of each file in `dictionaries/` names the targets that it helps. Pass it as
//! `-- -dict=fuzz/dictionaries/json.dict`.

pub mod base;
#[cfg(feature = "node")]
pub mod calls;
#[cfg(feature = "node")]
pub mod content;
pub mod core;
#[cfg(feature = "node")]
pub mod desk;
#[cfg(feature = "node")]
pub mod evidence;
#[cfg(feature = "node")]
pub mod http1;
#[cfg(feature = "node")]
pub mod json;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "node")]
pub mod oidc;
#[cfg(feature = "node")]
pub mod registry;
pub mod replay;
#[cfg(feature = "node")]
pub mod rules;
#[cfg(feature = "node")]
pub mod servers;
