//! Folders as content: a [`manifest`] of paths and hashes, and the way in and out of the store.

mod destination;
pub(super) mod import;
pub mod manifest;
mod placed;
mod plan;
mod records;
mod review;
mod source;
mod staging;
mod survey;
mod update;
mod volumes;

pub use self::destination::Destination;
pub use self::placed::FileDestination;
pub use self::plan::Overwrite;
pub use self::review::Review;
pub(crate) use self::source::Source;
pub use self::update::finish_updates;
pub use self::volumes::check_volumes;

#[cfg(test)]
mod tests;
