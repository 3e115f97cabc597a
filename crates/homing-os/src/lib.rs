//! What a daemon needs from its host: the clock, files, processes, tasks, logs and typed text.
//!
//! Nothing here knows about a node.

pub mod child;
pub mod clock;
pub mod disk;
pub mod env_file;
pub mod jsonc;
pub mod linger;
pub mod logs;
pub mod opaque;
pub mod own_file;
pub mod pasted;
pub mod printable;
pub mod random;
pub mod restart;
pub mod shares;
pub mod sockets;
pub mod spelling;
pub mod systemd;
pub mod task;
pub mod text_file;
pub mod upload;

/// Makes an `async fn` return a boxed future. Put it on those that other crates call.
///
/// An unboxed `async fn`, with all that it awaits, is compiled again in each crate that awaits it,
/// at that crate's optimisation level. The body becomes an `async move` block, so an argument or a
/// field of `self` that it never names is dropped before it runs.
pub use async_recursion::async_recursion as boxed;
