//! The operations of the local API. One table yields their paths, the catalogue behind
//! `homing schema`, the client's methods, the OpenAPI document and the daemon's routes.

use serde::Serialize;

/// An operation of the local API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Operation {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The path, with `{parameters}` in braces.
    pub path: &'static str,
    /// Query parameters; those in brackets may be left out.
    pub query: &'static [&'static str],
    /// A one-line description.
    pub summary: &'static str,
    /// The type of the request body, if there is one.
    pub request: Option<&'static str>,
    /// The schema or media type of the response.
    pub response: &'static str,
    /// The form of a response.
    pub kind: Kind,
}

/// The form of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// One JSON object.
    Json,
    /// Plain text.
    Text,
    /// Server-Sent Events.
    Events,
    /// A raw byte stream after `Upgrade`.
    Upgrade,
}

/// Hands each row of the table to everything that derives from it. `table.rs` explains the syntax.
macro_rules! operations {
    (
        |$node:ident, $request:ident|
        $(
            #[doc = $summary:literal] $(#[doc = $remark:literal])*
            $name:ident = $method:ident $path:literal $(? $query:tt)* $($Body:ident)?
                -> $Response:ident $(<$MainEvent:ident> $events:tt)?
                fn $id:ident ($($parameter:tt)*) $call:tt
        )+
    ) => {
        $(
            #[doc = concat!("`", stringify!($method), " ", $path, "`:", $summary)]
            pub const $name: &str = $path;
        )+

        /// Every operation.
        pub const OPERATIONS: &[super::Operation] = &[$(super::Operation {
            method: stringify!($method),
            path: $name,
            query: &[$(stringify!($query)),*],
            summary: $summary.trim_ascii_start(),
            request: [$(stringify!($Body))?].first().copied(),
            response: response!($Response $($MainEvent)?).1,
            kind: response!($Response $($MainEvent)?).0,
        }),+];

        impl crate::Client {
            $(crate::client::method! {
                #[doc = concat!($summary, " ([`", stringify!($name), "`]).")] $(#[doc = $remark])*
                $id ($($parameter)*) -> $Response, $method $name $($Body)?
            })+
        }

        /// Returns the signatures, in the order of [`OPERATIONS`].
        #[cfg(test)]
        pub(crate) fn signatures() -> Vec<crate::openapi::Signature> {
            vec![$(crate::openapi::signature!($id($($Body)?) -> $Response $($events)?)),+]
        }

        /// Lists each operation's path with what the daemon's macro `$route` makes of its row.
        #[macro_export]
        macro_rules! routes {
            ($route:ident) => {
                [$((homing_api::operations::$name, $route! {
                    $method $id $call $node $request
                    ($($parameter)*) [$($query)*] $($Body)? -> $Response
                })),+]
            };
        }
    };
}

/// Returns the form of a response, and its schema or media type.
macro_rules! response {
    (Document) => {
        (super::Kind::Json, "application/json")
    };
    (String) => {
        (super::Kind::Text, "text/plain; version=0.0.4")
    };
    (RawStream) => {
        (super::Kind::Upgrade, "raw bytes")
    };
    (EventStream $MainEvent:ident) => {
        (super::Kind::Events, <$MainEvent as crate::Described>::SCHEMA)
    };
    ($Json:ident) => {
        (super::Kind::Json, <$Json as crate::Described>::SCHEMA)
    };
}

mod table;
pub use table::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_unique() {
        for (i, a) in OPERATIONS.iter().enumerate() {
            assert!(
                OPERATIONS[..i].iter().all(|b| (a.method, a.path) != (b.method, b.path)),
                "{a:?}"
            );
        }
    }
}
