//! Adds the headers of `--header-file` to requests, and keeps them from the caller.
//!
//! ```text
//! the caller's rules ──► request::refusal ──► HeaderFile::current ──► request::add ──► target
//!                                                           caller ◄── mask ◄──────────┘
//! ```
//! Only the file's path is stored. No type that holds its content implements `Debug`, and no error
//! quotes it.

pub(super) mod checks;
mod client;
pub(super) mod file;
pub mod fuzzing;
pub(super) mod limits;
pub(super) mod mask;
pub(super) mod request;
pub(super) mod spenders;
mod syntax;
#[cfg(test)]
mod tests;

pub use checks::check_headers;
pub use client::KeyedClient;
pub(super) use file::HeaderFile;
pub(super) use mask::Mask;
pub(super) use syntax::SecretHeaders;
