//! Exposes a service through a daemon of 0.3.0 or earlier, which knows fewer fields.

use homing_api::attestation::ServiceRequirement;
use homing_api::documents::{ExposeRequest, Exposed, Services};
use homing_api::{ApiError, Client, Code, HOMING};

use super::{Hold, send};

pub(super) async fn expose(
    client: &Client,
    request: &ExposeRequest,
    is_held: bool,
    all: &Services,
) -> Result<(Exposed, Hold), ApiError> {
    if request.options.header_file.is_some() && all.header_files.is_none() {
        return Err(too_old("for --header-file"));
    }
    if request.options.has_variables() {
        return Err(too_old("for --env and --env-file"));
    }
    if request.options.shared_tasks {
        return Err(too_old("for --shared-tasks"));
    }
    if !request.options.exclude.is_empty() {
        return Err(too_old("for --exclude"));
    }
    let plain =
        ExposeRequest { require: None, replace: false, from_flag: false, ..request.clone() };
    let sending = async {
        send(client, &plain, is_held).await.map_err(|error| match error.code {
            Code::AlreadyExists if request.replace => too_old("to change a service"),
            _ => error,
        })
    };
    let Some(wanted) = request.requirement()? else { return sending.await };
    // A first requirement precedes the service. Any other waits, because it may be weaker.
    let is_open = client.attestation().await?.requirement_of(&wanted.service).is_none();
    let has_closed = is_open && client.require_evidence(&wanted).await?.changed;
    let sent = sending.await;
    if sent.is_err() && has_closed {
        let service = wanted.service.clone();
        client.require_evidence(&ServiceRequirement { service, require: None }).await?;
    }
    let (mut exposed, hold) = sent?;
    exposed.changed |= has_closed || client.require_evidence(&wanted).await?.changed;
    Ok((exposed, hold))
}

pub(crate) fn too_old(what: &str) -> ApiError {
    ApiError::new(Code::VersionIncompatible, format!("the running daemon is too old {what}"))
        .hint(format!("{HOMING} restart"))
}
