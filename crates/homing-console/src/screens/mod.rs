//! The screens. Each fetches API types and turns them into HTML.

mod agent;
mod agents;
mod attestation;
mod audit;
mod dht;
mod fleets;
mod lab;
mod network;
mod overview;
mod proof;
mod references;
mod requests;
mod rosters;
mod services;
mod settings;
mod trust;

use homing_api::{ApiError, Code};

use crate::visit::{Screen, Visit};

pub(crate) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let segments: Vec<_> = visit.path.split('/').filter(|part| !part.is_empty()).collect();
    match segments[..] {
        [] => overview::render(visit).await,
        ["agents"] => agents::render(visit).await,
        ["agents", peer] => agent::render(visit, peer).await,
        ["services"] => services::render(visit).await,
        ["trust"] => trust::render(visit).await,
        ["references"] => references::render(visit).await,
        ["references", ref name @ ..] => references::render_one(visit, &name.join("/")).await,
        ["audit"] => audit::render(visit).await,
        ["audit", "verify"] => Ok(proof::render_blank()),
        ["audit", index] => proof::render(visit, index.parse().map_err(|_| missing())?).await,
        ["dht"] => dht::render(visit).await,
        ["network"] => network::render(visit).await,
        ["lab"] => lab::render(visit).await,
        ["settings"] => settings::render(visit).await,
        _ => Err(missing()),
    }
}

fn missing() -> ApiError {
    ApiError::new(Code::NotFound, "this page does not exist")
}
