//! What an agent and this one may use of each other, and how to reach its services.

use homing_api::client::with_query;
use homing_api::documents::{AgentDetails, FleetMember, PeerStatus, PolicyVerdict, TrustList};
use homing_api::exposures::NOT_HTTP_PORTS;
use homing_api::fleets::Fleet;
use homing_api::operations as op;
use homing_api::trust::TrustState;
use homing_types::Name;
use homing_types::{NodeId, Service};
use maud::{Html, html};
use serde_json::json;

use crate::backend::parse;
use crate::screens::requests;
use crate::ui::format::{self, untrusted};
use crate::ui::{self, Tone, empty, forms, peers};
use crate::visit::Visit;

/// The number of members listed for one direction's verdicts. Each verdict lists the whole fleet.
const MEMBERS_LISTED_MAX: usize = 1_000;
/// Names of services that do not speak HTTP. A record does not give a service's protocol.
const NOT_HTTP_NAMES: [&str; 8] = ["ssh", "sftp", "postgres", "mysql", "redis", "db", "vnc", "rdp"];

/// The daemon's verdicts on calls between this agent and a fellow member.
pub(super) struct Verdicts {
    outgoing: Vec<PolicyVerdict>,
    incoming: Vec<PolicyVerdict>,
}

impl Verdicts {
    pub(super) async fn load(visit: &Visit, agent: &AgentDetails, members: usize) -> Self {
        let (me, peer) = (visit.node_id(), agent.status.peer.node_id);
        let limit = MEMBERS_LISTED_MAX / (members * agent.fleets.len()).max(1);
        Self {
            outgoing: test(visit, agent, (me, peer), &agent.services, limit).await,
            incoming: test(visit, agent, (peer, me), &visit.info.services, limit).await,
        }
    }
}

/// Asks for a verdict on the first `limit` services. Any shared fleet can allow a call.
async fn test(
    visit: &Visit,
    agent: &AgentDetails,
    (from, to): (NodeId, NodeId),
    services: &[Service],
    limit: usize,
) -> Vec<PolicyVerdict> {
    let mut verdicts = Vec::new();
    for service in services.iter().take(limit) {
        for fleet in &agent.fleets {
            let body = json!({"fleet": fleet, "from": from, "to": to, "service": service});
            let answer = visit.session.backend.post(op::FLEET_POLICY_TEST, body).await;
            verdicts.extend(answer.and_then(|json| parse::<PolicyVerdict>(&json)).ok());
        }
    }
    verdicts.sort_by_key(|verdict| !verdict.allowed);
    verdicts
}

/// Returns the shortest name that is sure to mean the agent, or else its address.
pub(super) fn name(list: &TrustList, agent: &AgentDetails, member: Option<&FleetMember>) -> String {
    let PeerStatus { peer, trust, .. } = &agent.status;
    if let Some(name) = member.and_then(|member| member.membership.full_name()) {
        return name;
    }
    let is_unique = list.entries.iter().filter(|entry| entry.peer.name == peer.name).count() == 1;
    match &peer.name {
        Some(name) if is_unique && member.is_none() && trust.state == TrustState::Mutual => {
            name.to_string()
        }
        _ => peer.address.to_string(),
    }
}

/// Lists the agent's services, each with the way to reach it.
pub(super) fn services(
    visit: &Visit,
    agent: &AgentDetails,
    name: &str,
    verdicts: &Verdicts,
) -> Html {
    let me = visit.node_id().to_string();
    let rows = html! { @for service in &agent.services { tr {
        td { span.service { (service) } }
        td { div.ways {
            @if let Some(gateway) = visit.info.gateway.as_ref().filter(|_| may_be_http(service)) {
                (ui::command(&format!("{}/@{name}/{service}/", gateway.url)))
            }
            (ui::command(&format!("homing connect {name}/{service}")))
            (verdict(&verdicts.outgoing, &me, name, service))
        } }
    } } };
    let from = format!("From {}", visit.label());
    ui::table("Services", &["Service", &from], rows, empty("Its record lists no services.", ""))
}

fn may_be_http(service: &Service) -> bool {
    let port = service.as_str().parse::<u16>();
    !port.is_ok_and(|port| NOT_HTTP_PORTS.contains(&port))
        && !NOT_HTTP_NAMES.contains(&service.as_str())
}

/// Lists this agent's services, each with whether `caller` may use it.
fn offered(visit: &Visit, caller: &str, verdicts: &Verdicts) -> Html {
    let me = visit.node_id().to_string();
    let rows = html! { @for service in &visit.info.services { tr {
        td { span.service { (service) } }
        td { (verdict(&verdicts.incoming, caller, &me, service)) }
    } } };
    let ours = format!("Service of {}", visit.label());
    ui::table("Effective access", &[&ours, "Its access"], rows, html! {})
}

fn verdict(verdicts: &[PolicyVerdict], from: &str, to: &str, service: &Service) -> Html {
    let query = [("from", Some(from)), ("to", Some(to)), ("service", Some(service.as_str()))];
    html! { p.inline {
        @if let Some(verdict) = verdicts.iter().find(|verdict| verdict.service == *service) {
            @if verdict.allowed { (ui::badge(Tone::Info, "Allowed")) } @else { (ui::badge(Tone::Bad, "Denied")) }
            span.muted { (untrusted(&verdict.reason)) }
        }
        a href=(with_query("/explain", &query)) { "Explain" span.unseen { " " (service) } }
    } }
}

/// Shows what the agent may use here, with the forms that change it.
pub(super) fn grants(
    visit: &Visit,
    list: &TrustList,
    agent: &AgentDetails,
    caller: &str,
    verdicts: &Verdicts,
    fleets: &[Fleet],
) -> Html {
    let can_sign = |name: &&Name| fleets.iter().any(|fleet| fleet.name == **name && fleet.can_sign);
    let PeerStatus { peer, trust, .. } = &agent.status;
    let (id, name) = (peer.node_id.to_string(), peer.label());
    let values = [("peer", id.as_str()), ("name", name.as_str())];
    let entry = list.entries.iter().find(|entry| entry.peer.node_id == peer.node_id);

    // A revocation is right whatever has changed, so only the other forms are bound to the page.
    let basis = entry.and_then(|entry| entry.standing.basis.as_deref()).unwrap_or_default();
    let bound = [values[0], values[1], ("basis", basis)];

    html! {
        p.inline {
            @if agent.fleets.is_empty() || trust.state != TrustState::None { (peers::trust(trust.state)) }
            @if trust.state == TrustState::Pending {
                a href="/agents#card-waiting-for-approval" { "Review its request" }
            }
        }
        @if let Some(entry) = entry {
            @for warning in entry.standing.warnings() { p { "Warning: " (warning) "." } }
            @if let Some(reason) = entry.theirs.iter().chain(&entry.ours).find_map(|it| it.reason.as_deref()) {
                p.muted { "Reason given: " (untrusted(reason)) }
            }
        }
        @if !agent.fleets.is_empty() && trust.state != TrustState::None && !trust.is_by_fleet() {
            (forms::action(visit, "/reset", &bound, html! { button { "Return to the fleet's policy" } }))
        }
        @let is_open = matches!(trust.state, TrustState::None | TrustState::Requested | TrustState::Pending);
        @if trust.is_by_fleet() || (is_open && !agent.fleets.is_empty()) {
            p { "The " a href="/policy" { "fleet's policy" } " decides what it may use." }
        } @else if let Some(entry) = entry.filter(|_| trust.state == TrustState::Mutual) {
            (ui::facts(&[
                ("It may use", &peers::may_use_here(entry)),
                ("We may use", &peers::may_use_there(entry)),
                ("Expires", &format::time_or(trust.expires, "never")),
            ]))
            (forms::action(visit, "/grant", &bound, html! { div.toolbar {
                (forms::field("Allowed services", "services", "", "unchanged"))
                (forms::field("Expires after", "expiry", "", "unchanged"))
                @if !agent.fleets.is_empty() { (requests::beyond_policy()) }
                button { "Update access" }
            } }))
            (forms::action(
                visit,
                "/revoke",
                &values,
                forms::confirm("Revoke", &name, "Its open streams close immediately.")
            ))
        }
        @if !agent.fleets.is_empty() { (offered(visit, caller, verdicts)) }
        @for fleet in agent.fleets.iter().filter(|name| visit.is_admin() && can_sign(name)) {
            @let link = with_query("/fleet/remove", &[("fleet", Some(fleet.as_str())), ("id", Some(id.as_str()))]);
            p { a.button href=(link) { "Remove from " (fleet) "…" } }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn well_known_services_of_other_protocols_get_no_url() {
        let has_url = |name: &str| super::may_be_http(&name.parse().unwrap());
        assert_eq!(["22", "5432", "ssh"].map(has_url), [false; 3]);
        assert_eq!(["8080", "mcp"].map(has_url), [true; 2]);
    }
}
