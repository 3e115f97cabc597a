//! Compares what a card advertises with what this agent serves, and warns about differences.
//!
//! Differences are not errors, because a card is often published before its service starts.

use std::time::Duration;

use homing_api::agent::Info;
use homing_api::cards::PublishCardRequest;
use homing_api::documents::FleetQuery;
use homing_api::documents::ServiceView;
use homing_api::exposures::{self};
use homing_api::fleets::Fleet;
use homing_api::shown::HIDDEN;
use homing_api::{ApiError, Client, HOMING};
use homing_gateway::{Peer, Target};
use homing_registry::cards::{Card, Fetcher, FetcherConfig, WELL_KNOWN_PATH};
use homing_types::Service;
use serde_json::Value;
use url::Url;

use crate::output::inform;

/// The interface of a template that was written without an identity or `--url`.
pub(super) const PLACEHOLDER_URL: &str = "https://agent.example.com/a2a";
/// The description of the template's skill.
pub(super) const PLACEHOLDER_SKILL: &str = "Describe this skill in one sentence";
/// The listing parameters that hold a URL.
const URL_PARAMS: [&str; 2] = ["mcp_url", "openapi_url"];
/// The capabilities that only the program behind an interface can provide (A2A 1.0 §4.4.3).
const CAPABILITIES: [&str; 3] = ["streaming", "pushNotifications", "extendedAgentCard"];
/// How long the program behind a service has to return its own card.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Warns about every URL, binding and capability in `card` that the running agent does not serve.
///
/// `service` is where `homing a2a call` goes for an interface with a loopback URL.
pub(crate) async fn warn_about_unserved(client: &Client, card: &Card, service: &str) {
    let agent = match Agent::describe(client).await {
        Ok(agent) => agent,
        Err(error) => {
            return inform(&format!("warning: the card's URLs were not checked: {error}"));
        }
    };
    let mut interfaces: Vec<_> = card.interfaces().iter().map(|i| (i.url, i.is_local())).collect();
    interfaces.dedup();
    for (url, is_local) in interfaces {
        match if is_local { agent.exposure(service).map(Some) } else { agent.exposure_at(url) } {
            Ok(Some(service)) => compare(card, url, service).await,
            Ok(None) => {}
            Err(problem) => warn(url, &problem),
        }
    }
    for url in listing_urls(card) {
        if let Err(problem) = agent.exposure_at(url) {
            warn(url, &problem);
        }
    }
}

/// Warns about the parts of the template that were left as they are.
pub(super) fn warn_about_placeholders(card: &Card) {
    if card.skills().any(|skill| skill.get("description").is_some_and(|d| d == PLACEHOLDER_SKILL)) {
        inform("warning: the card advertises the template's example skill; describe a real one");
    }
    if card.interfaces().iter().any(|interface| interface.url == PLACEHOLDER_URL) {
        warn(PLACEHOLDER_URL, "that is a placeholder; replace it with this agent's URL");
    }
}

/// Warns if the published card refers to `service`, which is no longer exposed.
pub(crate) async fn warn_if_advertised(client: &Client, service: &Service) {
    if let Some(url) = advertised(client, service, None).await {
        let fix = format!("publish a new card, or: {HOMING} card publish --withdraw");
        warn(&url, &format!("{service} is no longer exposed; {fix}"));
    }
}

/// Withdraws a card that tells of an unlisted service, and returns whether that succeeded.
pub(crate) async fn withdraw_if_advertised(
    client: &Client,
    service: &Service,
    server: &Url,
) -> Option<bool> {
    let url = advertised(client, service, Some(server)).await?;
    let withdrawn = client.publish_card(&PublishCardRequest { text: None, url: None }).await;
    match &withdrawn {
        Ok(_) => inform(&format!("note: withdrew the agent card, which advertised {service}")),
        Err(error) => warn(&url, &format!("{service} is unlisted; the card stays: {error}")),
    }
    Some(withdrawn.is_ok())
}

/// Returns the URL by which the published card refers to a service, or to its `server`.
async fn advertised(client: &Client, service: &Service, server: Option<&Url>) -> Option<String> {
    let card = Card::parse(client.card().await.ok()?.text.as_bytes()).ok()?;
    let agent = Agent::describe(client).await.ok()?;
    let refers = |(url, is_local): &(&str, bool)| match agent.target_of(url) {
        Ok(Some(target)) => agent.is_self(&target.peer) && target.service == *service,
        _ => Url::parse(url).ok().zip(server).is_some_and(|(url, server)| {
            url.origin() == server.origin() || (*is_local && url.port() == server.port())
        }),
    };
    let interfaces = card.interfaces().into_iter().map(|it| (it.url, it.is_local()));
    let mut urls = interfaces.chain(listing_urls(&card).map(|url| (url, false)));
    urls.find(refers).map(|(url, _)| url.to_owned())
}

fn warn(claim: &str, problem: &str) {
    inform(&format!("warning: the card advertises {}, but {problem}", claim.escape_debug()));
}

fn listing_urls(card: &Card) -> impl Iterator<Item = &str> {
    URL_PARAMS.iter().filter_map(|name| card.listing_params()?.get(*name)?.as_str())
}

/// The names and services of the running agent.
struct Agent {
    info: Info,
    fleets: Vec<Fleet>,
    services: Vec<ServiceView>,
}

impl Agent {
    async fn describe(client: &Client) -> Result<Self, ApiError> {
        Ok(Self {
            info: client.info().await?,
            // The other checks still apply if the fleets cannot be read.
            fleets: client.fleets(&FleetQuery::BRIEF).await.map_or_default(|list| list.fleets),
            services: client.services().await?.services,
        })
    }

    /// Returns the service that a peer's gateway would open for `url`, if it is in the mesh.
    fn target_of(&self, url: &str) -> Result<Option<Target>, ApiError> {
        let Ok(url) = Url::parse(url) else { return Ok(None) };
        let Some((host, port)) = url.host_str().zip(url.port_or_known_default()) else {
            return Ok(None);
        };
        Target::of_host(host, port, |name| self.fleets.iter().any(|fleet| fleet.name == *name))
    }

    fn is_self(&self, peer: &Peer) -> bool {
        match peer {
            Peer::Name(name) => self.info.name.as_ref() == Some(name),
            Peer::Member(name) => (self.fleets.iter())
                .filter_map(|fleet| fleet.membership.as_ref()?.full_name())
                .any(|own| own == name.to_string()),
            Peer::Address(address) => *address == self.info.address,
            Peer::NodeId(id) => *id == self.info.node_id,
            Peer::Tag(wanted) => (self.fleets.iter())
                .filter_map(|fleet| fleet.membership.as_ref())
                .any(|own| own.tags.iter().any(|tag| tag == wanted.tag.as_str())),
        }
    }

    /// Returns the exposed service behind `url`, or what is wrong. `None` is outside the mesh.
    fn exposure_at(&self, url: &str) -> Result<Option<&ServiceView>, String> {
        let Some(Target { peer, service }) = self.target_of(url).map_err(|e| e.message)? else {
            return Ok(None);
        };
        if !self.is_self(&peer) {
            return Err(format!("this agent is not {peer}; correct the URL"));
        }
        self.exposure(service.as_str()).map(Some)
    }

    fn exposure(&self, service: &str) -> Result<&ServiceView, String> {
        match self.services.iter().find(|exposed| exposed.name.as_str() == service) {
            Some(ServiceView { error: Some(error), .. }) => {
                Err(format!("the service {service} is not running: {error}"))
            }
            Some(exposed) => Ok(exposed),
            None => Err(format!(
                "no service named {service} is exposed; to add it: {HOMING} expose PORT --name {service}"
            )),
        }
    }
}

/// Warns about the bindings at `url`, and the capabilities, that the program's own card lacks.
async fn compare(card: &Card, url: &str, service: &ServiceView) {
    let origin = match &service.target {
        exposures::Target::Directory { .. } => {
            return warn(url, &format!("the service {} only serves files", service.name));
        }
        exposures::Target::Tcp { .. } => format!("http://{}", service.target),
        // The daemon does not show all of such a URL.
        exposures::Target::Url { url } if url.contains('?') || url.contains(HIDDEN) => return,
        exposures::Target::Url { url } => url.trim_end_matches('/').to_owned(),
        exposures::Target::Command { .. } | exposures::Target::Unix { .. } => return,
    };
    let Some(served) = card_at(&origin).await else { return };
    let problem = format!("the card of the program at {origin} does not; correct one of them");
    for interface in card.interfaces().iter().filter(|interface| interface.url == url) {
        if !served.interfaces().iter().any(|theirs| theirs.binding == interface.binding) {
            warn(interface.binding, &problem);
        }
    }
    let has = |card: &Card, name: &str| {
        card.fields().get("capabilities").and_then(|all| all.get(name)) == Some(&Value::Bool(true))
    };
    for name in CAPABILITIES.into_iter().filter(|name| has(card, name) && !has(&served, name)) {
        warn(name, &problem);
    }
}

/// Fetches the card of a program that the user has exposed, and which may thus be at any address.
async fn card_at(origin: &str) -> Option<Card> {
    let (fetcher, url) = (local_fetcher(), format!("{origin}{WELL_KNOWN_PATH}"));
    let fetched = tokio::time::timeout(PROBE_TIMEOUT, fetcher.get(&url)).await.ok()?.ok()?;
    Card::parse(&fetched.bytes).ok()
}

/// Returns a fetcher for a program that the user named, which may be on a private network.
pub(crate) fn local_fetcher() -> Fetcher {
    let allow_private = ["0.0.0.0/0", "::/0"].iter().flat_map(|all| all.parse()).collect();
    Fetcher::new(FetcherConfig { allow_private, allow_http: true, ..FetcherConfig::default() })
}
