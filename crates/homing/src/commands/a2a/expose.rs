//! `a2a expose`: exposes a local A2A agent and publishes its card.
//!
//! The whole origin is exposed, because the card's interfaces may be anywhere on it. The service keeps
//! the card's path, and so stands for one agent even if the server has several.

use clap::Args;
use homing_api::cards::{CARD_BYTES_MAX, PublishCardRequest};
use homing_api::documents::{ExposeRequest, Exposed, ServiceView};
use homing_api::exposures::{HeaderFileView, Target};
use homing_api::shown::{self, Reader};
use homing_api::{ApiError, Apply, Client, Code, HOMING, Plan};
use homing_expose::exposure::secret::KeyedClient;
use homing_registry::cards::agents::{self, Publication};
use homing_registry::cards::lint::lint;
use homing_registry::cards::{Card, WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD};
use homing_types::{Service, ServiceProtocol};
use serde::Serialize;
use url::{Position, Url};

use crate::commands::card::{
    hex, local_fetcher, warn_about_local_urls, warn_about_unserved, warn_if_advertised,
    withdraw_if_advertised,
};
use crate::commands::expose::own_name;
use crate::commands::exposing::{ExposeOutput, ExposingArgs};
use crate::commands::{OK, Outcome};
use crate::output;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ExposeArgs {
    /// The agent's URL, or that of its card
    #[arg(value_name = "URL")]
    url: Url,
    /// The service name that peers use
    #[arg(long, value_name = "SERVICE", default_value = super::SERVICE)]
    name: Service,
    /// Do not fetch or publish the agent's card; --unlisted implies this
    #[arg(long)]
    no_card: bool,
    #[command(flatten)]
    options: ExposingArgs,
}

/// The output `homing.a2a_exposed/v1`.
#[derive(Debug, Serialize)]
struct ExposedAgent {
    schema: &'static str,
    changed: bool,
    card_changed: Option<bool>,
    card_sha256: Option<String>,
    service: ServiceView,
    #[serde(skip_serializing_if = "Option::is_none")]
    header_file: Option<HeaderFileView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Plan>,
}

pub(super) async fn run(session: &Session, args: &ExposeArgs) -> Outcome {
    let origin = origin(&args.url)?;
    let target = Target::Url { url: origin.to_string() };
    target.check()?;
    let mut request = args.options.request(&target, Some(&args.name))?;
    if request.options.card_path.is_some() {
        return Err(ApiError::new(Code::Usage, "--card-path cannot be used with `a2a expose`")
            .hint("give the whole URL of the card instead"));
    }

    let paths = card_paths(&args.url);
    // A published card would tell everyone of an unlisted service.
    let is_unlisted = request.options.unlisted || stays_unlisted(session, &request).await?;
    let (path, card) = if args.no_card || is_unlisted {
        (&paths[0], None)
    } else {
        fetch(&origin, &paths, &request).await.map(|(path, card)| (path, Some(card)))?
    };

    let is_usual = [WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD].contains(&path.as_str());
    request.options.card_path = (!is_usual).then(|| path.clone());
    if is_usual && request.replace {
        // The URL says where the card is, so an earlier path must not stay.
        request.drop.push("card-path".to_owned());
    }

    let exposed = args.options.expose_speaking(session, request, ServiceProtocol::A2a).await?;
    let Some((exposed, hold)) = exposed else { return Ok(OK) };

    let outcome =
        hold.during(publish(session, &origin, &exposed, card.as_ref(), is_unlisted)).await?;
    if args.options.foreground {
        warn_if_advertised(session.client()?, &args.name).await;
    }
    Ok(outcome)
}

/// Returns whether the request changes an unlisted service, and leaves it so.
async fn stays_unlisted(session: &Session, request: &ExposeRequest) -> Result<bool, ApiError> {
    if !request.replace && request.drop.is_empty() {
        return Ok(false);
    }
    let dry_run = ExposeRequest { apply: Apply::DRY_RUN, ..request.clone() };
    Ok(session.client()?.expose(&dry_run).await?.service.options.unlisted)
}

/// Updates the host's published card for a service that has just been exposed, and prints the
/// result.
///
/// `card` is the A2A agent's own card. It is `None` with `--no-card`, which leaves the published
/// card alone, and for an unlisted service, which that card must no longer mention.
async fn publish(
    session: &Session,
    origin: &Url,
    exposed: &Exposed,
    card: Option<&Card>,
    is_unlisted: bool,
) -> Result<(), ApiError> {
    let client = session.client()?;
    let name = &exposed.service.name;

    // The host publishes one card for all its agents, so this agent is added to the present one, or
    // taken out of it.
    let before = client.card().await.ok();
    let old = before.as_ref().and_then(|own| Card::parse(own.text.as_bytes()).ok());
    let publication = match (card, &old) {
        (Some(card), old) => {
            let others = other_agents(client, name).await?;
            Some(agents::with(old.as_ref().unwrap_or(card), name, card, &others))
        }
        (None, Some(old)) if is_unlisted => agents::without(old, name),
        (None, _) => None,
    };

    // `published` says whether the card has changed, and stays `None` if nothing was attempted.
    let mut published = None;
    if let Some(Publication { text, left_out }) = publication {
        // The present card may be published at a URL on the web. Keep that URL only if the text
        // stays the same, since the copy there would not have the change.
        let url = before.filter(|own| own.text == text).map(|own| own.url);
        let request = PublishCardRequest { text: Some(text), url };
        published = Some(client.publish_card(&request).await?.changed);
        for service in left_out {
            output::inform(&format!(
                "warning: `find` cannot search the card of {service}: this host's published card is signed"
            ));
        }
    } else if is_unlisted {
        // The card does not list the service among its agents, but its URLs may still lead there.
        published = withdraw_if_advertised(client, name, origin).await;
    }

    // Point out what the agent's card promises and a peer may be unable to reach.
    if let Some(card) = card {
        if !card.signatures().is_empty() {
            warn_about_local_urls(session, card, name.as_str()).await;
        }
        warn_about_unserved(client, card, name.as_str()).await;
        warn_about_other_ports(card, origin);
    }

    report(session, &own_name(session).await?, exposed, published, card).await;
    Ok(())
}

/// Lists this host's other A2A services that peers are told of.
async fn other_agents(client: &Client, name: &Service) -> Result<Vec<Service>, ApiError> {
    let is_agent = |it: &ServiceView| {
        it.speaks == Some(ServiceProtocol::A2a) || it.name.as_str() == super::SERVICE
    };
    let all = client.services().await?.services.into_iter();
    let others = all.filter(|it| is_agent(it) && it.name != *name && !it.options.unlisted);
    Ok(others.map(|it| it.name).collect())
}

/// Warns about interfaces on another local port, such as gRPC, which the service does not reach.
fn warn_about_other_ports(card: &Card, origin: &Url) {
    for interface in card.interfaces().iter().filter(|interface| interface.is_local()) {
        let port = interface.address().ok().and_then(|url| url.port_or_known_default());
        if let Some(port) = port.filter(|port| Some(*port) != origin.port_or_known_default()) {
            output::inform(&format!(
                "warning: the card advertises port {port}, but only {origin} is exposed"
            ));
            output::inform(&format!(
                "  if that is another server, it needs a service of its own: {HOMING} expose {port}"
            ));
        }
    }
}

async fn report(
    session: &Session,
    own: &str,
    exposed: &Exposed,
    published: Option<bool>,
    card: Option<&Card>,
) {
    let headers = ExposeOutput::fetch(session, exposed).await;
    let offered = ExposedAgent {
        schema: "homing.a2a_exposed/v1",
        changed: exposed.changed || published == Some(true),
        card_changed: published,
        card_sha256: card.map(|card| hex(&card.sha256())),
        service: exposed.service.clone(),
        header_file: headers.header_file.clone(),
        plan: exposed.plan.clone(),
    };

    let service = &offered.service;
    let text = || {
        let name = card.map_or_default(|card| format!(" ({})", card.name()));
        // The name comes from the agent's card, and must not be able to control the terminal.
        let name: String = name.chars().filter(|c| !c.is_control()).collect();
        let verb = if offered.changed { ":" } else { " already points to" };
        let mark = session.out.mark(offered.changed);
        format!("{mark} {}{verb} {}{name}\n{}", service.name, service.target, headers.text())
    };
    session.out.result(&offered, || vec![service.name.to_string()], text);

    let flag = match service.name.as_str() {
        super::SERVICE => String::new(),
        name => format!(" --service {name}"),
    };
    session.out.advise(&format!("others can run: homing a2a call {own}{flag} 'a question'"));
    headers.warn(session);
}

fn origin(url: &Url) -> Result<Url, ApiError> {
    let is_web = ["http", "https"].contains(&url.scheme()) && url.host().is_some();
    if !is_web || url.fragment().is_some() {
        let url = shown::url(url.as_str(), Reader::Owner);
        return Err(ApiError::new(
            Code::Usage,
            format!("{url} is not the URL of an agent or its card"),
        )
        .hint(format!("{HOMING} a2a expose http://127.0.0.1:9999")));
    }
    let mut origin = url.clone();
    origin.set_path("/");
    origin.set_query(None);
    Ok(origin)
}

/// Lists where the card may be, the likeliest first (A2A 1.0 §8.2).
fn card_paths(url: &Url) -> Vec<String> {
    let given = url[Position::BeforePath..].to_owned();
    if url.query().is_some() || url.path().ends_with(".json") {
        return vec![given];
    }
    let base = given.trim_end_matches('/');
    let mut paths = [WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD].map(|it| format!("{base}{it}")).to_vec();
    if !base.is_empty() {
        paths.push(given);
    }
    paths
}

/// Returns the first of `paths` that has a card, and that card.
async fn fetch<'p>(
    origin: &Url,
    paths: &'p [String],
    service: &ExposeRequest,
) -> Result<(&'p String, Card), ApiError> {
    let keyed = KeyedClient::of(service)?;
    let get = async |url: &str| match &keyed {
        Some(client) => client.get(url, CARD_BYTES_MAX).await,
        None => {
            local_fetcher().get(url).await.map(|got| got.bytes.to_vec()).map_err(|e| e.to_string())
        }
    };

    let at = |path: &str| format!("{}{path}", &origin[..Position::BeforePath]);
    let mut first_fault = None;
    for path in paths {
        match get(&at(path)).await.and_then(|got| Card::parse(&got).map_err(|e| e.to_string())) {
            Ok(card) => {
                if let Some(problem) = lint(card.bytes()).errors.first() {
                    output::inform(&format!(
                        "note: strict clients may reject the card: {}: {}",
                        problem.pointer, problem.message
                    ));
                }
                return Ok((path, card));
            }
            Err(why) => first_fault = first_fault.or(Some(why)),
        }
    }

    let url = shown::url(&at(&paths[0]), Reader::Owner);
    Err(ApiError::new(Code::NotFound, format!("no valid agent card at {url}"))
        .why(first_fault.unwrap_or_default())
        .hint("start the agent first, give the URL of its card, give its key with --header-file, or pass --no-card"))
}
