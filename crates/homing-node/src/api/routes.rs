//! Turns the rows of the table in [`homing_api::operations`] into routes.

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use futures_util::future::BoxFuture;
use homing_api::documents;
use homing_api::{ApiError, Code};
use homing_types::MessageId;
use serde::Deserialize;

use super::answer::{Answer, body, json, number, parameters};
use super::calls::follow_calls;
use super::content::{fetch_content, publish_content};
use super::exposures::{expose, expose_held, unexpose};
use super::general::{audit_proof, find, metrics, openapi, ping, stop};
use super::messages::{follow_inbox, follow_topic, inbox};
use super::sse::{events, listen};
use super::state::{ApiState, AppState, Body};
use super::tools::{call_tool, open_tool_client, send_tool_request};
use super::upgrade::{abort_stream, accept_stream, connect, stream_outcome};
use crate::node::Node;

/// The places that an operation's input can come from: the path, the query and the body.
type Input = (Option<Path<String>>, Uri, Body);

/// Builds the route of one row. A row without a call uses the handler that is imported above.
macro_rules! route {
    ($method:ident $id:ident; $($rest:tt)*) => {
        on(MethodFilter::$method, $id)
    };
    (
        $method:ident $id:ident $call:block $node:ident $request:ident
        $parameters:tt $query:tt $($Body:ident)? -> $Response:ident
    ) => {{
        async fn $id($node: Node, input: Input) -> Answer<documents::$Response> {
            bind!(input $request $parameters $query $($Body)?);
            json($call)
        }
        on_operation(MethodFilter::$method, |node, input| {
            Box::pin(async { $id(node, input).await.into_response() })
        })
    }};
}

/// Declares the variable that a row's call reads.
macro_rules! bind {
    ($input:ident $request:ident () []) => {
        let _ = $input;
    };
    ($input:ident $request:ident $parameters:tt [] $Body:ident) => {
        let (_, _, bytes) = $input;
        let $request: documents::$Body = body(bytes)?;
    };
    ($input:ident $request:ident ($name:ident: $($Type:tt)+) []) => {
        let (segment, _, _) = $input;
        let Path(text) = segment.expect("the path of a row without a query has the parameter");
        let $name: owned!($($Type)+) = Segment::read(text)?;
    };
    ($input:ident $request:ident (request: &$Query:ident) $query:tt) => {
        let (_, uri, _) = $input;
        let $request: documents::$Query = parameters(Query::try_from_uri(&uri))?;
    };
    ($input:ident $request:ident ($name:ident: $($Type:tt)+) $query:tt) => {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Single<T> {
            $name: T,
        }
        let (_, uri, _) = $input;
        let Single::<owned!($($Type)+)> { $name } = parameters(Query::try_from_uri(&uri))?;
    };
}

/// Names the owned form of a parameter's type.
macro_rules! owned {
    (&str) => { String };
    (Option<&str>) => { Option<String> };
    ($Type:ty) => { $Type };
}

pub(super) fn routes() -> Router<ApiState> {
    let routes = homing_api::routes!(route).into_iter();
    routes.fold(Router::new(), |router, (path, route)| router.route(path, route))
}

/// Gives all operations one type of handler, because axum compiles its extractors once per type.
fn on_operation(
    method: MethodFilter,
    operation: fn(Node, Input) -> BoxFuture<'static, Response>,
) -> MethodRouter<ApiState> {
    on(method, move |State(state): AppState, input: Input| operation(state.node, input))
}

/// The type of a parameter in a path.
trait Segment: Sized {
    fn read(text: String) -> Result<Self, ApiError>;
}

impl Segment for String {
    fn read(text: String) -> Result<Self, ApiError> {
        Ok(text)
    }
}

impl Segment for u64 {
    fn read(text: String) -> Result<Self, ApiError> {
        number(&text)
    }
}

impl Segment for MessageId {
    fn read(text: String) -> Result<Self, ApiError> {
        text.parse().map_err(|e| ApiError::new(Code::Usage, format!("{e}")))
    }
}
