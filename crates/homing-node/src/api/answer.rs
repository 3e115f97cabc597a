//! Parses JSON request bodies and turns results into HTTP responses.

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use homing_api::json_size::{VALUES_MAX, count_values, has_too_many_values};
use homing_api::{API_MAJOR, ApiError, Code, HEADER_API, HEADER_VERSION};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::state::{Body, Parameters};

/// An error, sent with the HTTP status of its code.
#[derive(Debug)]
pub(super) struct ErrorResponse(pub(super) ApiError);

impl From<ApiError> for ErrorResponse {
    fn from(error: ApiError) -> Self {
        Self(error)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.code.http_status());
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), Json(self.0)).into_response()
    }
}

/// Adds the versions that every response states.
pub(super) fn with_versions(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(HEADER_API, HeaderValue::from(API_MAJOR));
    headers.insert(HEADER_VERSION, HeaderValue::from_static(crate::VERSION));
    response
}

pub(super) type Answer<T> = Result<Json<T>, ErrorResponse>;

pub(super) fn json<T>(result: Result<T, ApiError>) -> Answer<T> {
    Ok(Json(result?))
}

/// Reads a JSON body.
pub(super) fn body<T: DeserializeOwned>(bytes: Body) -> Result<T, ApiError> {
    let bytes = received(bytes)?;
    if has_too_many_values(&bytes) {
        return Err(too_many_values());
    }
    parse(&bytes)
}

/// Reads a request for an MCP server. What passes as it is written may have any number of values.
pub(super) fn tool_body<T: DeserializeOwned>(bytes: Body) -> Result<T, ApiError> {
    #[derive(Deserialize)]
    struct Passed<'a> {
        #[serde(borrow, alias = "params")]
        arguments: Option<&'a RawValue>,
    }

    let bytes = received(bytes)?;
    if has_too_many_values(&bytes) {
        let passed = parse::<Passed<'_>>(&bytes)?.arguments.map_or("", RawValue::get);
        if count_values(&bytes) > VALUES_MAX + count_values(passed.as_bytes()) {
            return Err(too_many_values());
        }
    }
    parse(&bytes)
}

fn received(bytes: Body) -> Result<Bytes, ApiError> {
    bytes.map_err(|e| ApiError::new(Code::Usage, "cannot read the request body").why(e.body_text()))
}

fn too_many_values() -> ApiError {
    ApiError::new(Code::Usage, format!("the request body has more than {VALUES_MAX} JSON values"))
}

fn parse<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|e| {
        ApiError::new(Code::Usage, "the request body is invalid for this operation")
            .why(e.to_string())
            .hint("list the operations and their types: homing schema")
    })
}

/// Reads the query parameters.
pub(super) fn parameters<T>(query: Parameters<T>) -> Result<T, ApiError> {
    let invalid =
        |e: QueryRejection| ApiError::new(Code::Usage, "the query is not valid").why(e.body_text());
    query.map(|query| query.0).map_err(invalid)
}

/// Reads a numeric path parameter.
pub(super) fn number(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| ApiError::new(Code::Usage, format!("{text:?} is not a whole number")))
}

/// Returns whether the caller lets attestation extend its timeout.
pub(super) fn awaits_evidence(headers: &axum::http::HeaderMap) -> bool {
    headers.get(homing_api::HEADER_AWAIT_EVIDENCE).is_some_and(|value| value == "true")
}
