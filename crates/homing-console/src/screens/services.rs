//! The services of this agent's fleets with their replicas, and this agent's own services.

use homing_api::client::with_query;
use homing_api::documents::{ServiceView, Services};
use homing_api::exposures::Target;
use homing_api::fleet_services::{FleetService, FleetServices};
use homing_api::shown::{self, Reader};
use homing_api::words::{count, count_as};
use homing_api::{ApiError, Code, operations as op};
use homing_types::Service;
use maud::{Html, html};

use super::shares;
use crate::limits::PAGE_ROWS;
use crate::ui::format::{NONE, share, tagged, untrusted};
use crate::ui::peers::{Pill, pills};
use crate::ui::state::State;
use crate::ui::{self, card, cells, empty};
use crate::visit::{Screen, Visit};

/// The number of replicas that a row names.
const NAMED_MAX: usize = 6;

/// Everything that this agent and its fellow members offer.
pub(super) struct Offers {
    /// The fleets' services, with the most urgent first.
    shared: Vec<FleetService>,
    /// Why the fleets' services are not known.
    error: Option<ApiError>,
    /// This agent's services. A peer's console gives no details, because they include commands.
    own: Vec<(Service, Option<ServiceView>)>,
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let offers = Offers::load(visit).await;
    let states = offers.states(visit);
    let [down, degraded] = [State::Down, State::Degraded]
        .map(|wanted| states.iter().filter(|state| **state == wanted).count());
    let is_local = visit.session.backend.is_local();
    let exposed: Vec<&Service> = offers.own.iter().map(|(name, _)| name).collect();
    let lent = if is_local { shares::render(visit, &exposed).await } else { Html::default() };
    let body = html! {
        @if let Some(error) = &offers.error { (card("In fleets", ui::problem(error))) }
        @if !offers.shared.is_empty() { (card("In fleets", shared(visit, &offers.shared))) }
        (card(&format!("On {}", visit.label()), own(visit, &offers.own)))
        (lent)
    };
    let summary = format!("{}: {down} down, {degraded} degraded.", count(states.len(), "service"));
    let mut screen = Screen::new("Services", &summary, body).source("homing expose list", "");
    if is_local {
        screen = screen.source("homing share list", op::SHARES);
    }
    if offers.shared.is_empty() {
        return Ok(screen);
    }
    Ok(screen.source("homing services", op::FLEET_SERVICES))
}

impl Offers {
    pub(super) async fn load(visit: &Visit) -> Self {
        let (mut shared, error) = match visit.fetch::<FleetServices>(op::FLEET_SERVICES).await {
            Ok(list) => (list.services, None),
            Err(error) => (Vec::new(), Some(error).filter(|error| error.code != Code::NotFound)),
        };
        shared.sort_by_cached_key(|service| state(visit, service));
        let own = match visit.fetch::<Services>(op::SERVICES).await {
            Ok(list) => list.services.into_iter().map(|s| (s.name.clone(), Some(s))).collect(),
            Err(_) => visit.info.services.iter().map(|name| (name.clone(), None)).collect(),
        };
        Self { shared, error, own }
    }

    /// Returns the state of each service, counting this agent's only if no fleet lists them.
    pub(super) fn states(&self, visit: &Visit) -> Vec<State> {
        let shared = self.shared.iter().map(|service| state(visit, service));
        shared.chain(self.unshared().map(|(_, view)| own_state(view.as_ref()))).collect()
    }

    /// Lists the services that are down or have a target that is: state, name and reason.
    pub(super) fn faults(&self, visit: &Visit) -> Vec<(State, String, String)> {
        let mut faults = Vec::new();
        for service in &self.shared {
            let name = format!("{} on {} in {}", service.service, hosts(service), service.fleet);
            let reason = match (replicas_in(visit, service, State::Down), state(visit, service)) {
                (0, State::Down) => outage(visit, service),
                (0, _) => continue,
                _ if service.replicas.len() == 1 => "the target does not answer".to_owned(),
                (n, _) => format!("the target does not answer at {}", count(n, "replica")),
            };
            faults.push((state(visit, service), name, reason));
        }
        for (name, view) in self.unshared() {
            let error = view.as_ref().and_then(|view| view.error.as_ref());
            faults
                .extend(error.map(|error| (State::Down, name.to_string(), error.message.clone())));
        }
        faults
    }

    /// Shows the most urgent services in at most `limit` rows.
    pub(super) fn summary(&self, visit: &Visit, limit: usize) -> Html {
        let has_many_fleets = self.shared.windows(2).any(|pair| pair[0].fleet != pair[1].fleet);
        let mut rows = Vec::new();
        for service in &self.shared {
            let name = html! {
                span.service { (service.service) } " " span { (untrusted(&hosts(service))) }
                @if has_many_fleets { " " span.muted { (service.fleet) } }
            };
            rows.push((state(visit, service), name, gauge(visit, service)));
        }
        for (name, view) in self.unshared() {
            let name = html! { span.service { (name) } };
            rows.push((own_state(view.as_ref()), name, html! { span.muted { "this agent" } }));
        }
        rows.sort_by_key(|(state, ..)| *state);
        let shown = html! { @for (state, name, replicas) in rows.iter().take(limit) {
            tr { (cells(&[name, state, replicas])) }
        } };
        html! {
            (ui::table("Services", &["Service", "State", "Replicas online"], shown, nothing()))
            @if rows.len() > limit {
                p { a href="/services" { "Show " (count_as(rows.len() - limit, "more service", "more services")) } }
            }
        }
    }

    fn unshared(&self) -> impl Iterator<Item = &(Service, Option<ServiceView>)> {
        self.own.iter().filter(|(name, _)| {
            let mut same = self.shared.iter().filter(|service| service.service == *name);
            !same.any(|service| service.replicas.iter().any(|replica| replica.is_self))
        })
    }
}

/// Tells services of the same name apart: by their tags, or else by their only member.
fn hosts(service: &FleetService) -> String {
    match &service.replicas[..] {
        [only] if service.tags.is_empty() => {
            only.name.clone().unwrap_or_else(|| only.node_id.fmt_short())
        }
        _ => tagged(&service.tags),
    }
}

/// Says why a service is down although none of its targets is known to be.
fn outage(visit: &Visit, service: &FleetService) -> String {
    let [only] = &service.replicas[..] else {
        return format!("none of its {} is available", count(service.replicas.len(), "machine"));
    };
    let name = only.name.clone().unwrap_or_else(|| only.node_id.fmt_short());
    match State::of_replica(visit, only) {
        State::FailedAttestation => format!("{name} failed attestation"),
        State::Paused => format!("calls to {name} keep failing"),
        State::Draining => format!("{name} takes no new calls"),
        _ => format!("{name} is offline"),
    }
}

fn replicas_in(visit: &Visit, service: &FleetService, state: State) -> usize {
    service.replicas.iter().filter(|replica| State::of_replica(visit, replica) == state).count()
}

fn state(visit: &Visit, service: &FleetService) -> State {
    State::of_service(replicas_in(visit, service, State::Online), service.replicas.len())
}

fn own_state(view: Option<&ServiceView>) -> State {
    if view.is_some_and(|view| view.error.is_some()) { State::Down } else { State::Online }
}

fn gauge(visit: &Visit, service: &FleetService) -> Html {
    let (online, all) = (replicas_in(visit, service, State::Online), service.replicas.len());
    let bar = ui::bar(State::of_service(online, all).tone(), online as f64 / all.max(1) as f64);
    html! { span.gauge { (bar) (share(online, all)) } }
}

fn shared(visit: &Visit, services: &[FleetService]) -> Html {
    let rows = html! { @for service in services.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        @let fleet = ("fleet", Some(service.fleet.as_str()));
        @let tag = ("tag", service.tags.first().map(String::as_str));
        @let agents = with_query("/agents", &[fleet, tag, ("q", Some(service.service.as_str()))]);
        @let search = format!("{} {}", service.service, hosts(service));
        @let map = with_query("/map", &[fleet, ("q", Some(search.as_str()))]);
        tr { (cells(&[
            &html! { span.service { (service.service) } },
            &ui::tags(&service.tags),
            &service.fleet.as_str(),
            &state(visit, service),
            &gauge(visit, service),
            &pills(visit, replicas(visit, service), NAMED_MAX, &agents),
            &html! { a href=(map) { "Callers" span.unseen { " of " (untrusted(&search)) } } },
        ])) }
    } };
    let columns = ["Service", "Tags", "Fleet", "State", "Online", "Replicas", "Map"];
    html! {
        (ui::table("Services in fleets", &columns, rows, html! {}))
        (ui::pager(visit, "offset", services.len()))
    }
}

fn replicas(visit: &Visit, service: &FleetService) -> Vec<Pill> {
    let replicas = service.replicas.iter();
    replicas.map(|r| Pill::new(State::of_replica(visit, r), r.name.clone(), r.node_id)).collect()
}

fn own(visit: &Visit, services: &[(Service, Option<ServiceView>)]) -> Html {
    // A peer's console learns which service is down only from the health item.
    let is_one_down = visit.info.health.iter().any(|item| item.code == "service_down");
    let rows = html! { @for (name, view) in services {
        @let view = view.as_ref();
        tr { (cells(&[
            &html! { span.service { (name) } },
            &html! {
                @if view.is_none() && is_one_down {
                    a href="/#health" { "See the warning" }
                } @else {
                    (own_state(view))
                }
                @if let Some(error) = view.and_then(|view| view.error.as_ref()) {
                    p.muted { (untrusted(&error.message)) }
                }
            },
            &ui::code(&view.map_or(NONE.to_owned(), |view| target(&view.target))),
            &view.map_or(NONE.to_owned(), |view| view.streams.to_string()),
            &html! {
                (calls(name))
                @if visit.session.backend.is_local() && view.is_some_and(is_command) {
                    " " a href={ "/services/" (name) } { "Output" span.unseen { " of " (name) } }
                }
            },
        ])) }
    } };

    ui::table(
        "Own services",
        &["Service", "State", "Target", "Open streams", "Log"],
        rows,
        nothing(),
    )
}

fn target(target: &Target) -> String {
    match shown::target(target, Reader::Others) {
        Target::Command { argv, .. } => format!("runs {}", argv.first().map_or("", String::as_str)),
        other => other.to_string(),
    }
}

fn is_command(view: &ServiceView) -> bool {
    matches!(view.target, Target::Command { .. })
}

fn calls(service: &Service) -> Html {
    html! { a href={ "/calls?service=" (service) } { "Calls" span.unseen { " of " (service) } } }
}

fn nothing() -> Html {
    empty("No service is exposed. Offer a local port to trusted agents:", "homing expose 8080")
}
