//! `homing netcheck`: shows this machine's network, its faults, and the path to one peer.

use clap::Args;
use homing_api::documents::{Netcheck, PeerDiagnosis};
use homing_api::peers::Presence;

use super::Outcome;
use crate::render::{Table, fields_in, health_item, listed, words, yes_no};
use crate::session::Session;

/// Check UDP, NAT and relays, or the path to one peer
#[derive(Debug, Args)]
#[command(after_help = help_text!("netcheck"))]
pub(crate) struct NetcheckArgs {
    /// Name, address or node ID of a trusted peer
    peer: Option<String>,
}

pub(crate) async fn run(session: &Session, args: &NetcheckArgs) -> Outcome {
    let report = session.client()?.netcheck(args.peer.as_deref()).await?;
    session.finish(&report, Vec::new, || text(&report))
}

/// The longest label of a netcheck: `UDP over IPv4`.
const NETCHECK_WIDTH: usize = 13;

fn text(report: &Netcheck) -> String {
    let check = &report;
    let mut pairs = vec![
        ("UDP over IPv4", check.network.udp_v4.map_or("unknown", yes_no).to_owned()),
        ("UDP over IPv6", check.network.udp_v6.map_or("unknown", yes_no).to_owned()),
        ("NAT", check.nat.clone()),
        ("public IPv4", listed(check.global_v4)),
    ];
    pairs.extend(check.global_v6.map(|v6| ("public IPv6", v6.to_string())));
    pairs.push(("addresses", listed(&check.direct)));
    pairs.extend(report.lanes_open.map(|open| ("TCP lanes", format!("{open} open"))));

    let relays = Table::of(&check.relays)
        .column("RELAY", |link| &link.label)
        .column("STATE", |link| match (&link.error, link.connected) {
            (Some(error), _) => error.as_str(),
            (None, true) if link.home => "home",
            (None, true) => "connected",
            (None, false) => "not connected",
        })
        .list("RTT", |link| link.latency_ms.map(words::millis));
    let mut text = fields_in(NETCHECK_WIDTH, &pairs) + &relays.render_or("");

    // UDP is measured against the relays.
    let is_cut_off = !check.relays.is_empty() && check.relays.iter().all(|link| !link.connected);
    if is_cut_off && check.network.udp_v4.or(check.network.udp_v6) == Some(true) {
        text.push_str("note: no relay answers, so the rows on UDP and NAT may be out of date\n");
    }
    // Other errors send their reader here, so this must not be a dead end.
    if is_cut_off && report.faults.is_empty() {
        text.push_str(
            "try: if the relay is yours, run on its host: homing doctor\n     \
             otherwise use another network, or set HTTPS_PROXY if this one needs a proxy\n",
        );
    }

    text.extend(report.faults.iter().map(|fault| health_item("fault", fault)));
    text.extend(check.peer.as_ref().map(path_text));
    text
}

fn path_text(peer: &PeerDiagnosis) -> String {
    let code = peer.path.reason.as_ref().or(peer.why_code.as_ref());
    let pairs = [
        ("path", words::path_or(&peer.path, peer.presence)),
        ("lanes", listed(peer.lanes.as_ref().map(words::lanes))),
        ("reason", listed(code.filter(|_| peer.presence != Some(Presence::Idle)))),
        ("why", listed(peer.path.reason_text.as_ref().or(peer.why.as_ref()))),
        ("try", listed(&peer.hint)),
    ];
    let label = peer.relay.as_ref().map_or_else(|| peer.peer.label(), |at| format!("relay {at}"));
    format!("path to {label}\n{}", fields_in(NETCHECK_WIDTH, &pairs))
}
