//! `homing info`, and the summary of the agent that `up` also prints.

use std::net::SocketAddr;
use std::path::Path;

use clap::Args;
use homing_api::agent::{Info, Severity};
use homing_api::dht::DhtBrief;
use homing_api::documents::FleetQuery;
use homing_api::keys::KeyCertificate;
use homing_api::network::NetworkFacts;
use homing_api::{ApiError, Code, HOMING};
use homing_control::problem::silence::Addresses;
use homing_home::home::Home;
use homing_home::identity_file;
use serde::Serialize;

use super::attest::view::{self, WithAttestation};
use super::{OK, Outcome, public};
use crate::render::{certificate_fields, fields, health_item, words};
use crate::session::Session;

/// Show this agent's address, name and reachability
#[derive(Debug, Args)]
#[command(after_help = help_text!("info"))]
pub(crate) struct InfoArgs {
    /// Print only the ticket that other agents pass to `handshake` or --peer
    #[arg(long)]
    ticket: bool,
    /// Print only the short code that other agents on the public relays pass to `handshake`
    #[arg(long, conflicts_with = "ticket")]
    code: bool,
}

#[derive(Serialize)]
struct FullInfo<'a> {
    #[serde(flatten)]
    info: &'a Info,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<KeyCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
}

pub(crate) async fn run(session: &Session, args: &InfoArgs) -> Outcome {
    let info = session.client()?.info().await?;
    let code = public::code(&info);
    if args.ticket || args.code {
        let ticket = info.ticket.as_deref().ok_or_else(no_ticket)?;
        let text = if args.code { code.as_deref().ok_or_else(no_code)? } else { ticket };
        if !session.out.format.is_json() {
            crate::output::print(&format!("{text}\n"));
            if let Some(note) =
                text.parse().ok().and_then(|it| Addresses::ticket_note("ticket", &it))
            {
                session.out.advise(&note);
            }
            return Ok(OK);
        }
    }

    let own = view::fetch(session).await.own;
    let evidence = own.iter().map(|own| ("evidence", view::own_line(own)));
    // The rest is still worth showing if the status of the key cannot be read.
    let certificate = session.client()?.key_status().await.ok().and_then(|key| key.certificate);
    let key = certificate_fields(certificate.as_ref());

    let text = || fields(&[details(&info), key, evidence.collect()].concat()) + &health(&info);
    let all = WithAttestation {
        output: FullInfo { info: &info, certificate, code },
        attestation: own.as_ref(),
    };
    session.finish(&all, || vec![info.node_id.to_string()], text)
}

/// Fails if the daemon has learnt that its key is replaced or its address retired.
pub(super) fn expect_key_in_force(info: &Info) -> Result<(), ApiError> {
    for item in &info.health {
        let code = match item.code.as_str() {
            "key_replaced" => Code::KeyReplaced,
            "key_retired" => Code::Withdrawn,
            _ => continue,
        };
        return Err(ApiError::new(code, &item.title)
            .why(format!("the daemon here (pid {}) is inactive", info.pid))
            .hint(&item.text));
    }
    Ok(())
}

/// Warns if this agent is out of a fleet, which explains an empty list. Returns whether it is.
pub(super) async fn warn_if_no_member(session: &Session) -> bool {
    let Ok(client) = session.client() else { return false };
    // This also updates the health item, which otherwise lags by some seconds.
    let Ok(list) = client.fleets(&FleetQuery::BRIEF).await else { return false };
    if list.fleets.iter().all(|fleet| fleet.state == "member") {
        return false;
    }
    let Ok(info) = client.info().await else { return false };
    let ended = info.health.iter().find(|item| item.code == "fleet_membership_ended");
    let Some(item) = ended else { return false };
    session.out.advise(&format!("warning: {}: {}", item.title, item.text));
    true
}

fn no_code() -> ApiError {
    ApiError::new(Code::NotFound, "this agent has no code")
        .why("only an agent on the public relays has one")
        .hint(format!("{HOMING} info --ticket; or: {HOMING} restart --relay public"))
}

fn no_ticket() -> ApiError {
    ApiError::new(Code::NoRoute, "no ticket is available yet")
        .why("this agent has not published a record because no relay has responded")
        .hint(format!("{HOMING} wait online, then {HOMING} info --ticket"))
}

/// Formats the agent's details as aligned lines.
pub(crate) fn block(info: &Info) -> String {
    fields(&details(info))
}

pub(super) fn details(info: &Info) -> Vec<(&'static str, String)> {
    let name = info.name.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string);
    let is_temporary = Home::at(&info.home).is_temporary()
        && Path::new(&info.identity_file).starts_with(&info.home);
    let (life, care) = if is_temporary {
        ("temporary", "deleted when the agent stops")
    } else if identity_file::load(Path::new(&info.identity_file))
        .is_ok_and(|key| key.certificate().is_some())
    {
        ("permanent", "a working key")
    } else {
        ("permanent", "keep a backup")
    };

    let mut pairs = vec![
        ("address", format!("{} ({life})", info.address)),
        ("name", name),
        ("node ID", info.node_id.to_string()),
        ("reachable", reachable(info)),
        ("key", format!("{} ({care})", tilde(&info.identity_file))),
    ];
    pairs.extend(
        public::code(info).map(|code| ("code", format!("{code} (for `homing handshake`)"))),
    );
    if let Some(dht) = &info.dht {
        pairs.push(("DHT", self::dht(dht)));
    }
    if let Some(relay) = &info.serving_relay {
        pairs.push(("relay", format!("serving {} clients at {}", relay.clients, relay.relay)));
    }
    if let Some(dns) = info.dns {
        pairs.push(("DNS", format!("{dns} for NAME.agent.internal")));
    }
    if let Some(gateway) = &info.gateway {
        let url = &gateway.url;
        pairs.push(("gateway", format!("{url}/@NAME/SERVICE/ for local programs")));
    }
    pairs
}

/// Summarises the DHT state, such as `server, 37 contacts`.
fn dht(dht: &DhtBrief) -> String {
    let role = dht.role.as_str();
    match (dht.contacts, dht.joined) {
        (0, _) => format!("{role}, no contacts yet"),
        (n, true) => format!("{role}, {}", words::count(n, "contact")),
        (n, false) => format!("{role}, {}, none has answered yet", words::count(n, "contact")),
    }
}

/// Describes how other agents can reach this one.
pub(crate) fn reachable(info: &Info) -> String {
    if let Err(ended) = expect_key_in_force(info) {
        return format!("no: {ended}");
    }
    if info.superseded {
        return "no: a newer instance of this identity is running elsewhere".into();
    }
    let mut ways: Vec<_> = udp(&info.direct, info.network).into_iter().collect();
    for link in info.relays.iter().filter(|l| l.connected) {
        let latency = link.latency_ms.map_or_default(|ms| format!(" {}", words::millis(ms)));
        ways.push(format!("relay {}{latency}", link.label));
    }
    match (info.online, ways.is_empty()) {
        (true, false) => ways.join(" · "),
        (true, true) => "waiting for a network".into(),
        (false, _) => {
            let silent: Vec<_> = info.relays.iter().map(|l| l.label.as_str()).collect();
            format!(
                "not yet through a relay: no connection to {} (see `{HOMING} netcheck`)",
                silent.join(", ")
            )
        }
    }
}

/// Names the best UDP address. It counts as a direct way only once UDP is known to work.
fn udp(addresses: &[SocketAddr], network: NetworkFacts) -> Option<String> {
    let find = |works: Option<bool>| {
        addresses
            .iter()
            .find(|it| works == if it.is_ipv4() { network.udp_v4 } else { network.udp_v6 })
    };
    let working = find(Some(true)).map(|address| format!("direct udp {address}"));
    working.or_else(|| find(None).map(|address| format!("udp {address} (untested)")))
}

fn health(info: &Info) -> String {
    let line = |severity: Severity| match severity {
        Severity::Info => "note",
        Severity::Warning => "warning",
        Severity::Error => "problem",
    };
    let items = info.health.iter();
    items.map(|h| health_item(line(h.severity), h)).collect()
}

/// Abbreviates the user's home directory to `~`.
pub(crate) fn tilde(path: &str) -> String {
    let home = std::env::var("HOME").unwrap_or_default();
    match path.strip_prefix(&home) {
        Some(rest) if !home.is_empty() && rest.starts_with('/') => format!("~{rest}"),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_called_direct_only_if_udp_works_in_its_family() {
        let addresses = ["192.0.2.1:1", "[2001:db8::1]:1"].map(|it| it.parse().unwrap());
        for (udp_v4, udp_v6, expected) in [
            (Some(true), Some(true), Some("direct udp 192.0.2.1:1")),
            (Some(false), Some(true), Some("direct udp [2001:db8::1]:1")),
            (Some(false), Some(false), None),
            (None, None, Some("udp 192.0.2.1:1 (untested)")),
        ] {
            let network = NetworkFacts { udp_v4, udp_v6, mapping_varies: None };
            assert_eq!(udp(&addresses, network).as_deref(), expected);
        }
    }
}
