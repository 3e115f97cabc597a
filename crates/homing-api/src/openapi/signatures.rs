//! The ID and the schemas of an operation.

use serde_json::Value;

use super::Schemas;

type SchemaOf = fn(&mut Schemas) -> Value;

pub(crate) struct Signature {
    pub(crate) id: &'static str,
    pub(crate) body: Option<SchemaOf>,
    /// The event types by name (`*` matches any), or a single unnamed response.
    pub(crate) results: Vec<(&'static str, SchemaOf)>,
}

/// Builds the signature of a row in the table of operations.
macro_rules! signature {
    ($id:ident($($Body:ident)?) -> $Response:ident { $($name:literal: $Result:ident),* }) => {
        crate::openapi::Signature {
            id: stringify!($id),
            body: [$(crate::openapi::Schemas::request::<$Body> as fn(&mut _) -> _)?].first().copied(),
            results: vec![$(($name, crate::openapi::Schemas::response::<$Result>)),*],
        }
    };
    ($id:ident $body:tt -> RawStream) => {
        crate::openapi::signature!($id $body -> RawStream {})
    };
    ($id:ident $body:tt -> $Response:ident) => {
        crate::openapi::signature!($id $body -> $Response { "": $Response })
    };
}
pub(crate) use signature;
