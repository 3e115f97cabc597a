//! Health checks for load balancers and supervisors.
//!
//! Liveness means that the process responds. Readiness also requires a database that takes
//! writes, and no shutdown in progress.

use axum::extract::State;
use homing_api::Code;
use serde::Serialize;

use super::App;
use super::entities::uncached;
use super::problem::{Outcome, Problem};
use super::request::{NoParams, Params};

/// A successful health check.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Health"))]
pub(super) struct HealthView {
    /// Always `homing.health/v1`.
    schema: &'static str,
    /// Always `ok`.
    status: &'static str,
}

const OK: HealthView = HealthView { schema: "homing.health/v1", status: "ok" };

/// Handles `GET /healthz/live`.
pub(super) async fn live(_: Params<NoParams>) -> Outcome {
    Ok(uncached(&OK))
}

/// Handles `GET /healthz/ready` and `GET /health`.
pub(super) async fn ready(State(app): State<App>, _: Params<NoParams>) -> Outcome {
    if app.events.is_stopping() {
        return Err(Problem::busy("it is shutting down").into());
    }
    match app.storage.writable().await {
        Ok(()) => Ok(uncached(&OK)),
        Err(error) => {
            tracing::warn!(%error, "the database takes no writes");
            let problem = Problem::new(Code::Internal, "the registry's database takes no writes");
            let status = axum::http::StatusCode::SERVICE_UNAVAILABLE;
            Err(problem.status(status).retry_after_ms(1_000).into())
        }
    }
}
