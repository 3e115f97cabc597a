//! The released types that their documents have outgrown, and the methods that take or return them.
//!
//! Each is a *view*: it has the JSON form of a type in [`crate::documents`], without the fields
//! that came later. Views are frozen, and each is re-exported from the module of its subject.
//! Clippy sees them as deprecated, which keeps the rest of Homing from using one.

mod client;
pub(crate) mod content;
pub(crate) mod exposures;
pub(crate) mod find;
pub(crate) mod fleets;
pub(crate) mod history;
pub(crate) mod messages;
pub(crate) mod peers;
pub(crate) mod policy;
pub(crate) mod streams;
pub(crate) mod trust;
pub mod types;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{ApiError, Code};

/// Converts a document to one of its views.
pub fn view<T: DeserializeOwned>(document: &impl Serialize) -> Result<T, ApiError> {
    through_json(document).map_err(|e| {
        ApiError::new(Code::Internal, "the result does not fit its released type")
            .why(e.to_string())
    })
}

/// Converts a view to its document, whose later fields get their defaults.
pub fn document<T: DeserializeOwned>(view: &impl Serialize) -> Result<T, ApiError> {
    through_json(view)
        .map_err(|e| ApiError::new(Code::Usage, "the request is invalid").why(e.to_string()))
}

/// JSON only ever gains optional fields, so a new field needs no code here.
fn through_json<T: DeserializeOwned>(value: &impl Serialize) -> serde_json::Result<T> {
    serde_json::from_slice(&serde_json::to_vec(value)?)
}
