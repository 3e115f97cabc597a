//! The screens. Each fetches API types and turns them into HTML.

mod absent;
mod agent;
mod agents;
mod assignment;
mod attestation;
mod audit;
mod calls;
mod confirmation;
mod denials;
mod dht;
mod directory;
mod explain;
mod fleets;
mod history;
mod invitations;
mod lab;
mod map;
mod network;
mod output;
mod overview;
mod policy;
pub(crate) mod policy_editor;
mod proof;
mod references;
mod requests;
mod rosters;
mod services;
mod settings;
mod shares;
mod tools;

use homing_api::{ApiError, Code};

use crate::backend::local_only;
use crate::visit::{Screen, Visit};

pub(crate) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let segments: Vec<_> = visit.path.split('/').filter(|part| !part.is_empty()).collect();
    match segments[..] {
        [] => overview::render(visit).await,
        ["agents"] => agents::render(visit).await,
        ["agents", peer] => agent::render(visit, peer).await,
        ["services"] => services::render(visit).await,
        ["services", name] => output::render(visit, name).await,
        ["references"] => references::render(visit).await,
        ["references", ref name @ ..] => references::render_one(visit, &name.join("/")).await,
        ["audit"] => audit::render(visit).await,
        ["audit", "verify"] => Ok(proof::render_blank()),
        ["audit", index] => proof::render(visit, index.parse().map_err(|_| missing())?).await,
        ["fleet", "away"] => absent::render(visit).await,
        ["fleet", "history"] => history::render(visit).await,
        ["fleet", verb @ ("rename" | "retag" | "remove" | "revoke" | "close" | "extend")] => {
            confirmation::render(visit, verb).await
        }
        ["policy"] => policy::render(visit).await,
        ["policy", "edit"] => policy_editor::render(visit).await,
        ["calls" | "map" | "tools" | "explain"] if !visit.session.backend.is_local() => {
            Err(local_only())
        }
        ["calls"] => calls::render(visit).await,
        ["map"] => map::render(visit).await,
        ["tools"] => tools::render(visit).await,
        ["explain"] => explain::render(visit).await,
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
