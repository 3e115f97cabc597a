//! HTTP errors as `application/problem+json` (RFC 9457) with the codes of [`homing_api::Code`].
//!
//! Protocol-level errors (405, 406, 413, 415) use the code `usage` with their own status.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use homing_api::Code;
use homing_types::{Generation, NodeId, RecordError, Wall};
use serde::Serialize;

use crate::proof::ProofError;
use crate::storage::StorageError;

pub(super) const PROBLEM_JSON: &str = "application/problem+json";

/// The hint for a request whose outcome is unknown.
pub(super) const SAFE_TO_REPEAT: &str = "send the same request again; repeating it is safe";

/// The body of every error response.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Problem {
    /// The code, prefixed with `urn:homing:error:`.
    #[serde(rename = "type")]
    kind: String,
    /// A general description of the code.
    title: &'static str,
    /// The HTTP status.
    #[cfg_attr(test, schema(minimum = 400, maximum = 599))]
    status: u16,
    /// A description of this particular error.
    detail: String,
    /// A stable, machine-readable error code.
    code: String,
    /// The cause, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    why: Option<String>,
    /// A suggested next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    hint: Option<String>,
    /// Whether the same request may succeed later.
    retryable: bool,
    /// The suggested delay before retrying.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    retry_after_ms: Option<u64>,
    /// The claimants of the name, for `ambiguous_name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    candidates: Vec<Candidate>,
    /// The ARD error code; present on ARD routes only.
    #[serde(rename = "errorCode", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    ard_code: Option<&'static str>,
    /// A copy of `detail`; present on ARD routes only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    message: Option<String>,
}

/// One claimant of a name.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Candidate {
    /// The agent's node ID.
    pub(super) node_id: String,
    /// Its address.
    pub(super) address: String,
    /// The name it claims.
    pub(super) name: String,
    /// Time of first registration.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) registered: String,
}

/// The result of a handler. Boxing the problem keeps it small.
pub(super) type Outcome<T = Response> = Result<T, Box<Problem>>;

impl Problem {
    /// Creates a problem with the code's default status.
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            kind: format!("urn:homing:error:{code}"),
            title: code.meaning(),
            status: code.http_status(),
            detail: detail.into(),
            code: code.to_string(),
            why: None,
            hint: None,
            retryable: code.retryable(),
            retry_after_ms: None,
            candidates: Vec::new(),
            ard_code: None,
            message: None,
        }
    }

    /// Reports an invalid request.
    pub(super) fn usage(detail: impl Into<String>) -> Self {
        Self::new(Code::Usage, detail)
    }

    /// Returns whether the registry or its database is unavailable for now.
    pub(super) fn is_temporary(&self) -> bool {
        self.status >= StatusCode::SERVICE_UNAVAILABLE.as_u16()
    }

    /// Overrides the HTTP status.
    pub(super) fn status(mut self, status: StatusCode) -> Self {
        self.status = status.as_u16();
        self
    }

    pub(super) fn why(mut self, why: impl Into<String>) -> Self {
        self.why = Some(why.into());
        self
    }

    pub(super) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(super) fn retry_after_ms(mut self, after: u64) -> Self {
        self.retry_after_ms = Some(after.max(1));
        self.retryable = true;
        self
    }

    pub(super) fn candidates(mut self, candidates: Vec<Candidate>) -> Self {
        self.candidates = candidates;
        self
    }

    /// Adds the fields that ARD clients expect (ARD 0.9, appendix B).
    pub(super) fn for_ard(mut self) -> Self {
        self.message = Some(self.detail.clone());
        self.ard_code = Some(match self.status {
            404 => "NOT_FOUND",
            429 => "RATE_LIMIT_EXCEEDED",
            501 => "NOT_IMPLEMENTED",
            500.. => "INTERNAL_ERROR",
            _ => "INVALID_ARGUMENT",
        });
        self
    }

    fn database_unavailable() -> Self {
        Self {
            detail: "the registry's database is temporarily unavailable".into(),
            ..Self::busy("")
        }
    }

    pub(super) fn not_found(asked: &str) -> Self {
        Self::new(Code::NotFound, format!("no agent found for {asked}")).hint(
            "use a node ID (64 hexadecimal digits), an address (fd…) or a name, or \
                   search with POST /v1/search",
        )
    }

    pub(super) fn withdrawn(id: &NodeId) -> Self {
        Self::new(Code::Withdrawn, format!("{id} has withdrawn its record"))
            .hint("the agent can register again with a newer record, unless it is retired")
    }

    /// Refuses what an earlier key than the `current` one has signed.
    pub(super) fn superseded(id: &NodeId, current: Generation) -> Self {
        if current == Generation::RETIRED {
            return Self::new(Code::StaleSequence, format!("{id} is retired"))
                .why("its owner has ended the address for good")
                .hint("register a new identity instead");
        }
        Self::new(Code::StaleSequence, "the signing key has been replaced")
            .why(format!("{id} has a later key, which was issued at {}", Wall(current.0)))
            .hint("sign with that key, or ask the owner to issue another")
    }

    /// Reports temporary overload as 503.
    pub(super) fn busy(what: &str) -> Self {
        Self::new(Code::RateLimited, format!("this registry is busy: {what}"))
            .status(StatusCode::SERVICE_UNAVAILABLE)
            .retry_after_ms(1_000)
    }
}

/// Converts to `homing.error/v1` for the CLI and the local API.
impl From<Problem> for homing_api::ApiError {
    fn from(problem: Problem) -> Self {
        let code = Code::from_text(&problem.code).unwrap_or(Code::Internal);
        Self {
            why: problem.why,
            hint: problem.hint,
            retryable: problem.retryable,
            retry_after_ms: problem.retry_after_ms,
            ..Self::new(code, problem.detail)
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).expect("plain strings serialise");
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(after) = self.retry_after_ms {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(after.div_ceil(1_000)));
        }
        // Lets the middleware render the problem again for ARD routes.
        response.extensions_mut().insert(self);
        response
    }
}

impl IntoResponse for Box<Problem> {
    fn into_response(self) -> Response {
        (*self).into_response()
    }
}

impl From<StorageError> for Box<Problem> {
    fn from(error: StorageError) -> Self {
        Box::new(match error {
            StorageError::Cursor => Problem::usage("the cursor does not belong to this list")
                .hint("pass the previous page's `next` value unchanged"),
            StorageError::Record(error) => return error.into(),
            StorageError::Ahead { .. } => Problem::new(Code::RecordExpired, error.to_string())
                .hint("use max(previous + 1, Unix time in milliseconds) as the sequence"),
            StorageError::Full => Problem::new(Code::DiskFull, "the registry's disk is full")
                .hint("try again after the operator has freed disk space"),
            StorageError::Unconfirmed { .. } => Problem::database_unavailable()
                .why("the write was not confirmed, so it may or may not have been saved")
                .hint(SAFE_TO_REPEAT),
            StorageError::Database { retryable: true, what } | StorageError::ReadOnly { what } => {
                tracing::debug!(error = %what, "the registry database is unavailable");
                Problem::database_unavailable().hint(SAFE_TO_REPEAT)
            }
            error => {
                // Database errors can reveal tables and hosts, so they are only logged.
                tracing::error!(%error, "the database failed");
                Problem::new(Code::Internal, "the registry's database failed")
                    .hint("the registry's log has the details")
            }
        })
    }
}

impl From<RecordError> for Box<Problem> {
    fn from(error: RecordError) -> Self {
        let why = error.to_string();
        let (code, detail, hint) = match error {
            RecordError::Signature { .. } => (
                Code::SignatureInvalid,
                "the record's signature does not verify",
                "sign the bytes exactly as they are sent",
            ),
            RecordError::Expired { .. } => {
                (Code::RecordExpired, "the record has expired", "sign a new one")
            }
            RecordError::FromTheFuture { .. } => (
                Code::RecordExpired,
                "the record is not valid yet",
                "correct the clock on the signing machine",
            ),
            _ => (
                Code::Usage,
                "the body is not an agent record",
                "send the raw COSE object, or its base64url encoding in JSON",
            ),
        };
        Box::new(Problem::new(code, detail).why(why).hint(hint))
    }
}

impl From<ProofError> for Box<Problem> {
    fn from(error: ProofError) -> Self {
        let code = match error {
            ProofError::Signature { .. } | ProofError::OtherAgent { .. } | ProofError::Key => {
                Code::SignatureInvalid
            }
            ProofError::Expired { .. } | ProofError::Clock { .. } => Code::RecordExpired,
            ProofError::Encoding(_) | ProofError::Lifetime { .. } => Code::Usage,
        };
        Box::new(Problem::new(code, "the signed object was rejected").why(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use homing_types::Seq;

    use super::*;

    #[test]
    fn invalid_records_are_client_errors() {
        let (at, other) = (Wall(1), Wall(2));
        let faults = [
            (StorageError::Cursor, 400, "usage"),
            (StorageError::Ahead { sequence: Seq(9), now: at }, 422, "record_expired"),
            (
                StorageError::Record(RecordError::Expired { expires: at, now: other }),
                422,
                "record_expired",
            ),
            (
                StorageError::Record(RecordError::FromTheFuture { issued: other, now: at }),
                422,
                "record_expired",
            ),
            (StorageError::Record(RecordError::Lifetime { issued: at, expires: at }), 400, "usage"),
        ];
        for (error, status, code) in faults {
            let text = error.to_string();
            let problem = Box::<Problem>::from(error);
            assert_eq!((problem.status, problem.code.as_str()), (status, code), "{text}");
            assert!(problem.hint.is_some() && !problem.retryable, "{text}");
        }
    }
}
