//! `homing url`: prints the gateway URL of a peer's service.

use std::io::IsTerminal;

use clap::Args;
use homing_api::agent::ServedGateway;
use homing_api::places::PeerService;
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code, HOMING};
use homing_gateway::{Peer, Target};
use homing_mcp_client::tunnel::check_protocol;
use homing_os::spelling;
use homing_streams::service_list;
use homing_types::{Name, Service};
use serde::Serialize;

use super::Outcome;
use crate::output;
use crate::session::Session;

/// The default service.
const HTTP: &str = "http";

/// Print a local URL for a peer's service
#[derive(Debug, Args)]
#[command(after_help = help_text!("url"))]
pub(crate) struct UrlArgs {
    /// Name, address or node ID, or tag:TAG for any member with that tag; then a port or a service
    #[arg(value_name = "PEER/SERVICE")]
    peer: String,
    /// The service, if it is not given after a slash [default: http]
    service: Option<Service>,
}

/// The JSON output, `homing.url/v1`.
#[derive(Debug, Serialize)]
struct Urls {
    schema: &'static str,
    /// The path router URL, which works in any HTTP client.
    url: String,
    /// The URL to use with either proxy.
    proxied_url: String,
    /// The value for `HTTP_PROXY` and similar variables.
    http_proxy: String,
    /// The SOCKS5 proxy URL, with remote name resolution.
    socks_proxy: String,
}

pub(crate) async fn run(session: &Session, args: &UrlArgs) -> Outcome {
    let args = &PeerService::of(&args.peer, args.service.as_ref(), Some(HTTP))?;
    let peer: Peer = spelling::peer(&args.peer).parse()?;
    let target = Target { peer, service: args.service.clone() };
    if args.service.is_reserved() && args.service.as_str() != Service::CARD {
        let message = format!("{} is a built-in service that does not use HTTP", args.service);
        return Err(ApiError::new(Code::Usage, message)
            .hint("pass the name or port of a web server that the peer has exposed"));
    }

    let gateway = gateway(session).await?;
    super::warn_if_unknown(session, &args.peer).await;
    let offer = services(session, &args.peer, &args.service).await;
    if let Some((_, protocol)) = offer {
        check_protocol(&args.peer, args.service.as_str(), protocol)?;
    }
    // Not an error: scripts ask for a URL before the service has started.
    if let Some((services, _)) = offer
        && !services.contains(&args.service)
    {
        let PeerService { peer, service } = args;
        let who = if spelling::is_tag(peer) { "a member of " } else { "" };
        output::inform(&format!(
            "note: {who}{peer} offers no service named {service} to this agent"
        ));
        output::inform(&format!("  {}", service_list::describe(&services)));
    }

    let urls = Urls {
        schema: "homing.url/v1",
        url: format!("{}{}/", gateway.url, target.path()),
        proxied_url: format!("http://{}/", target.authority()),
        socks_proxy: format!("socks5h://{}", gateway.listen),
        http_proxy: gateway.url,
    };
    if std::io::stdout().is_terminal() {
        session.out.advise(&format!(
            "a browser gets no scripts, styles or images there; for a web page: {HOMING} forward 8080 {args}"
        ));
    }
    let text = || format!("{}\n", urls.url);
    session.finish(&urls, || vec![urls.url.clone()], text)
}

/// Asks the peer which services this agent may use. Returns `None` if it cannot be reached,
/// and says so if trust is the reason.
pub(crate) async fn services(
    session: &Session,
    peer: &str,
    wanted: &Service,
) -> Option<(Vec<Service>, Protocol)> {
    let stream = session.client().ok()?.connect(peer, Service::CARD, service_list::TIMEOUT);
    let stream = stream.await.inspect_err(|error| {
        if matches!(error.code, Code::PeerNotTrusted | Code::TrustExpired) {
            output::inform(&format!("note: {}", error.message));
        }
    });
    let (mut services, protocol) =
        service_list::fetch_with_protocol(stream.ok()?.io, wanted).await?;
    // Only one member of a tag has answered, and calls go to any that has the service.
    if !services.contains(wanted) && has_replica(session, peer, wanted).await == Some(true) {
        services.push(wanted.clone());
    }
    Some((services, protocol))
}

/// Returns whether a member of a tag lists a service. That may be this agent.
async fn has_replica(session: &Session, peer: &str, service: &Service) -> Option<bool> {
    let tag = spelling::tag_ref(&spelling::peer(peer)).ok()??;
    let fleet = tag.fleet.as_ref().map(Name::as_str);
    let list = session.client().ok()?.fleet_services(fleet).await.ok()?;
    let rows = list.services.iter().filter(|row| row.service == *service);
    Some(rows.flat_map(|row| &row.tags).any(|it| it == tag.tag.as_str()))
}

/// Returns the running daemon's gateway.
pub(crate) async fn gateway(session: &Session) -> Result<ServedGateway, ApiError> {
    session.client()?.info().await?.gateway.ok_or_else(|| {
        ApiError::new(Code::NotFound, "this daemon's gateway is not running")
            .why(format!("gateway.enabled is false, or its port is unavailable; see {HOMING} info"))
            .hint(format!("{HOMING} config set gateway.enabled true, then: {HOMING} restart"))
    })
}
