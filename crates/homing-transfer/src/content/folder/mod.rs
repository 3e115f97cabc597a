//! Folders as content: a [`manifest`] of paths and hashes, and the way in and out of the store.

mod destination;
pub(super) mod import;
pub mod manifest;
mod placed;
mod staging;

pub use self::destination::Destination;

#[cfg(test)]
mod tests;
