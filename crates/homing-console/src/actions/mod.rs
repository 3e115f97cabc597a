//! Turns submitted forms into API calls.

mod absent;
mod assignment;
mod fleet;
pub(crate) mod plan;
mod shares;

use homing_api::documents::{Opening, Pending, PendingRequest, TrustChange};
use homing_api::{ApiError, Code, Plan, operations as op};
use homing_types::Service;
use homing_types::time::parse_duration;
use maud::{Html, html};
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::session::{Notice, hash};
use crate::ui::{Tone, callout};
use crate::visit::Fields;
pub(crate) use absent::period as absence;
pub(crate) use fleet::signed;

/// Performs the action at `path` and describes the results.
pub(crate) async fn perform(backend: &Backend, path: &str, form: &Fields) -> Notice {
    let results = match path {
        "/approve" | "/reject" => decide(backend, form, path == "/approve").await,
        "/invite" => fleet::invite(backend, form).await,
        "/fleet/extend" => fleet::extend(backend, form).await,
        "/fleet/close" => {
            Ok(vec![fleet::close(backend, form.text("fleet"), form.text("id")).await])
        }
        "/fleet/rename" => assignment::rename(backend, form).await,
        "/fleet/retag" => assignment::retag(backend, form).await,
        "/fleet/away" => absent::remove(backend, form).await,
        "/fleet/revoke" => fleet::revoke(backend, form).await,
        "/fleet/remove" | "/remove" => fleet::remove(backend, form).await,
        "/share" => shares::lend(backend, form).await,
        "/share/end" => shares::end(backend, form).await,
        _ => change(backend, path, form).await.map(|notice| vec![Ok(notice)]),
    };
    results.unwrap_or_else(|error| vec![Err(error)])
}

/// Confirms an action, and says what the changes of trust among its `answers` have opened.
fn opened(message: &str, answers: &[Vec<u8>]) -> Html {
    let changes =
        answers.iter().filter_map(|json| serde_json::from_slice::<TrustChange>(json).ok());
    let details = html! { @for change in changes {
        @for line in Opening::lines(change.opens.as_deref(), &change.peer.label()) {
            p { "This " (line) "." }
        }
        // Those lines say what is gained, and more exactly.
        @if let Some(plan) = change.plan { (plan::effects(&Plan { gains: Vec::new(), ..plan })) }
    } };
    callout(Tone::Good, message, details)
}

/// Identifies a request together with its terms, so that a peer cannot widen them unseen.
pub(crate) fn request_id(request: &PendingRequest) -> String {
    let terms = json!([
        request.standing.terms,
        request.services,
        request.expires,
        request.standing.limits_by_peer
    ]);
    let terms = hash(&terms.to_string());
    format!("{}-{terms}", request.peer.node_id)
}

/// Approves or rejects the request whose button was pressed, or else all selected ones.
async fn decide(backend: &Backend, form: &Fields, approve: bool) -> Result<Notice, ApiError> {
    let mut selected = form.optional("only").map_or_else(|| form.all("request"), |id| vec![id]);
    if selected.is_empty() {
        return Err(ApiError::new(Code::Usage, "select at least one request"));
    }

    let (path, verb, terms) = match approve {
        true => (op::APPROVE, "Approved", terms(form)?),
        false => (op::REJECT, "Rejected", json!({})),
    };

    selected.sort_unstable();
    selected.dedup();
    let (mut results, mut names, mut answers) = (Notice::new(), Vec::new(), Vec::new());
    for id in selected {
        // Fetched each time, because a request can change while earlier ones are being decided.
        let pending = backend.fetch::<Pending>(op::PENDING).await?.requests;
        let Some(request) = pending.iter().find(|request| request_id(request) == id) else {
            let message = format!("the request from {id:.10} has changed or was already decided");
            results.push(Err(ApiError::new(Code::NotFound, message)));
            continue;
        };

        let mut body = terms.clone();
        body["peer"] = request.peer.node_id.to_string().into();
        if approve && let Some(shown) = &request.standing.terms {
            // The daemon compares them as it signs, so a change after the check above fails too.
            body["terms"] = shown.id.as_str().into();
        }

        match backend.post(path, body).await {
            Ok(answer) => {
                names.push(request.peer.label());
                answers.push(answer);
            }
            Err(error) => results.push(Err(error)),
        }
    }

    let message = format!("{verb} {}", names.join(", "));
    results.extend((!names.is_empty()).then(|| Ok(opened(&message, &answers))));
    Ok(results)
}

async fn change(backend: &Backend, path: &str, form: &Fields) -> Result<Html, ApiError> {
    let (peer, name) = (form.text("peer"), form.text("name"));
    let (operation, body, message) = match path {
        "/grant" if form.optional("services").or(form.optional("expiry")).is_none() => {
            return Err(ApiError::new(
                Code::Usage,
                "enter services such as mcp, or an expiry such as 30d",
            ));
        }
        "/grant" => {
            let mut body = terms(form)?;
            body["peer"] = peer.into();
            (op::APPROVE, body, format!("Updated the access of {name}"))
        }
        "/revoke" => (op::REVOKE, json!({"peer": peer}), format!("Revoked trust in {name}")),
        "/reset" => {
            (op::TRUST_RESET, json!({"peer": peer}), format!("Reset trust in {name} to the policy"))
        }
        "/renew" => (op::REFERENCE_RENEW, json!({"name": name}), format!("Renewed {name}")),
        "/plan" => (op::LAB_PLAN, plan(form)?, "Started the simulations".to_owned()),
        _ => return Err(ApiError::new(Code::NotFound, "this action does not exist")),
    };

    backend
        .post(operation, plan::as_reviewed(form, body))
        .await
        .map(|answer| opened(&message, &[answer]))
}

fn terms(form: &Fields) -> Result<Value, ApiError> {
    let names = form.text("services").split([',', ' ']).filter(|name| !name.is_empty());
    let services: Result<Vec<Service>, _> = names.map(str::parse).collect();
    let services = services.map_err(|error| invalid("list of services", &error))?;
    let services = form.optional("services").map(|_| services);
    let mut terms = json!({"services": services, "lifetime_s": seconds(form, "expiry")?});
    if form.optional("beyond_policy").is_some() {
        terms["beyond_policy"] = true.into();
    }
    Ok(terms)
}

fn plan(form: &Fields) -> Result<Value, ApiError> {
    let agents = form.text("agents").parse::<u64>();
    Ok(json!({
        "agents": agents.map_err(|error| invalid("number of agents", &error))?,
        "lifetime_s": seconds(form, "lifetime")?.unwrap_or(0),
        "budget_s": seconds(form, "budget")?,
        "model": form.optional("model"),
        "audit": form.optional("audit").is_some(),
        "content": form.optional("content").is_some(),
        "self_contained": form.optional("self_contained").is_some(),
    }))
}

fn seconds(form: &Fields, name: &str) -> Result<Option<u64>, ApiError> {
    // The command line reads `30` as seconds, which nobody means in a form.
    if let Ok(number @ 1..) = form.text(name).parse::<u64>() {
        return Err(invalid(name, &format!("add a unit, as in {number}m, {number}h or {number}d")));
    }
    let duration = form.optional(name).map(parse_duration).transpose();
    Ok(duration.map_err(|error| invalid(name, &error))?.map(|duration| duration.as_secs()))
}

fn invalid(what: &str, error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Usage, format!("the {what} is invalid")).why(error.to_string())
}
