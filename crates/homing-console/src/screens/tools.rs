//! Who offers which MCP tool, and which tool was denied to whom.
//!
//! Servers list only what this agent may call. The map adds the tools that they served to others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use homing_api::call_map::{CallEdge, CallMap, MapAgent};
use homing_api::tools::{ToolHost, ToolList, ToolServer};
use homing_api::words::{count, number};
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};
use serde_json::json;

use super::{denials, fleets, map};
use crate::backend::parse;
use crate::limits::PAGE_ROWS;
use crate::ui::format::untrusted;
use crate::ui::{self, Tone, card, cells, empty, peers};
use crate::visit::{Screen, Visit};

/// A tool of one server, or of its replicas.
struct Offer<'a> {
    name: &'a str,
    service: &'a str,
    /// `None` if the tool is known only from calls.
    description: Option<&'a str>,
    hosts: Vec<&'a MapAgent>,
    calls: Vec<&'a CallEdge>,
}

/// The servers by name, each with its hosts.
type Servers<'a> = BTreeMap<&'a str, (&'a ToolServer, Vec<MapAgent>)>;

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let (fleet, switcher) = fleets::choose(visit).await?.unzip();
    let fleet_name = fleet.as_ref().map(|fleet| fleet.name.as_str());
    let (command, path) = map::source(visit, fleet.as_ref());
    let listing = visit.session.backend.post(op::TOOLS, json!({}));
    let (list, calls) = join(listing, visit.fetch::<CallMap>(&path)).await;
    let list: ToolList = parse(&list?)?;
    let calls = calls?;
    let search = visit.query.text("q").to_lowercase();

    let servers = servers(&list, fleet_name);
    let mut offers = offers(&list, &servers, &calls);
    let hosts = offers.iter().flat_map(|it| it.hosts.iter().map(|host| (host.node_id, it.service)));
    let hosts: BTreeSet<_> = hosts.collect();
    let mut denied = denials::of(&calls, fleet_name);
    // A caller that is denied a whole server never gets to name a tool.
    denied.retain(|it| {
        let service = it.edge.service.as_str();
        it.tool.is_some() || service == "mcp" || hosts.contains(&(it.edge.to.node_id, service))
    });
    let summary = format!(
        "{} offered. {} denied, according to {}.",
        count(offers.len(), "tool"),
        count(denials::total(&denied), "call"),
        count(calls.answered, "agent"),
    );
    denied.retain(|it| map::is_found(it.edge, it.tool.unwrap_or_default(), &search));
    offers.retain(|offer| offer.is_found(&search));
    let denied = denials::grouped(&denied);
    let page = denied.iter().skip(visit.offset("start")).take(PAGE_ROWS);
    let denied = html! {
        (denials::table(visit, page, empty("No such call was denied in this time.", "")))
        (ui::pager(visit, "start", denied.len()))
    };
    let body = html! {
        @if let Some(switcher) = &switcher { (switcher) }
        (map::filters(visit, "tool, description, name or tag", html! {}))
        @if !list.complete || list.total > list.tools.len() {
            (ui::callout(Tone::Warn, "Some servers or tools may be missing from this list", html! {}))
        }
        div.columns {
            (card("Denied", denied))
            (card("Servers", server_table(visit, &servers, &offers, &search)))
        }
        (card("Offered", offer_table(visit, &offers)))
        (map::gaps(visit, &calls, fleet.is_some()))
    };
    Ok(Screen::new("Tools", &summary, body).source("homing mcp tools", "").source(&command, &path))
}

/// Selects the servers of a fleet, and those of peers outside any.
fn servers<'a>(list: &'a ToolList, fleet: Option<&str>) -> Servers<'a> {
    let is_shown =
        |host: &ToolHost| host.fleet.as_ref().is_none_or(|name| Some(name.as_str()) == fleet);
    let suffix = format!(".{}", fleet.unwrap_or_default());
    let agent = |host: &ToolHost| MapAgent {
        node_id: host.node_id,
        name: Some(host.peer.trim_suffix(&suffix).to_owned()),
        tags: host.tags.clone(),
    };
    let shown = list.servers.iter().filter(|server| server.hosts.iter().any(is_shown));
    shown.map(|it| (it.server.as_str(), (it, it.hosts.iter().map(agent).collect()))).collect()
}

/// Joins the listed tools with their calls, the most troubled and busiest first.
fn offers<'a>(list: &'a ToolList, servers: &'a Servers<'a>, map: &'a CallMap) -> Vec<Offer<'a>> {
    let mut calls = BTreeMap::<_, Vec<&CallEdge>>::new();
    for called in &map.tools {
        let key = (called.tool.as_str(), called.edge.service.as_str(), called.edge.to.node_id);
        calls.entry(key).or_default().push(&called.edge);
    }

    // Each listed tool takes its calls out of the map, which leaves those of unlisted tools.
    let mut offers = Vec::new();
    for tool in &list.tools {
        let Some((server, hosts)) = servers.get(tool.server.as_str()) else { continue };
        let name = tool.name.as_str();
        let service = server.service.as_str();
        let own = hosts.iter().filter_map(|host| calls.remove(&(name, service, host.node_id)));
        offers.push(Offer {
            name,
            service,
            description: Some(&tool.description),
            hosts: hosts.iter().collect(),
            calls: own.flatten().collect(),
        });
    }

    let mut unlisted = BTreeMap::<_, Vec<&CallEdge>>::new();
    for ((name, service, id), edges) in calls {
        // Anyone can ask for a made-up tool, so only a served call shows that it exists.
        let Some(served) = edges.iter().copied().find(|edge| edge.served > 0) else { continue };

        // Hosts with the same tags share a row. A host without tags has its own.
        let replicas = (&served.to.tags, served.to.tags.is_empty().then_some(id));
        unlisted.entry((name, service, replicas)).or_default().extend(edges);
    }
    for ((name, service, _), calls) in unlisted {
        let hosts = calls.iter().map(|edge| &edge.to).collect();
        offers.push(Offer { name, service, description: None, hosts, calls });
    }

    offers.sort_by_cached_key(|offer| Reverse(offer.totals()));
    offers
}

impl Offer<'_> {
    /// Counts its denied, failed and served calls.
    fn totals(&self) -> [u64; 3] {
        let sum = |part: fn(&CallEdge) -> u64| {
            self.calls.iter().copied().map(part).fold(0, u64::saturating_add)
        };
        [sum(|edge| edge.denied), sum(|edge| edge.failed), sum(|edge| edge.served)]
    }

    /// Returns whether every word of a lower-case search describes it, a host or a caller.
    fn is_found(&self, search: &str) -> bool {
        let texts = [self.name, self.service, self.description.unwrap_or_default()];
        search.split_whitespace().all(|word| {
            texts.iter().any(|text| text.to_lowercase().contains(word))
                || self.hosts.iter().any(|host| map::describes(word, host))
                || self.calls.iter().any(|edge| map::describes(word, &edge.from))
        })
    }
}

fn offer_table(visit: &Visit, offers: &[Offer<'_>]) -> Html {
    let rows = html! { @for offer in offers.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        @let [denied, failed, served] = offer.totals();
        tr { (cells(&[
            &html! {
                span.tool { (untrusted(offer.name)) }
                p.muted { @if let Some(text) = offer.description { (untrusted(text)) } @else { i { "Seen in calls" } } }
            },
            &html! {
                span.service { (untrusted(offer.service)) } " on " (peers::few(visit, offer.hosts.iter().copied()))
            },
            &number(served),
            &ui::trouble(Tone::Bad, denied, "denied"),
            &ui::trouble(Tone::Warn, failed, "failed"),
        ])) }
    } };

    let nothing = match visit.query.optional("q") {
        Some(_) => empty("No tool matches.", ""),
        None => empty(
            "No tool is known. To offer some, run on their host:",
            "homing mcp expose -- COMMAND",
        ),
    };

    html! {
        div.long { (ui::table("Tools", &["Tool", "Offered by", "Served", "Denied", "Failed"], rows, nothing)) }
        (ui::pager(visit, "offset", offers.len()))
        p.muted {
            "Servers list only the tools that " (visit.label()) " may call. "
            "Other tools, and its own, appear once they have served a call."
        }
    }
}

/// Lists the servers that match the search or have a tool that does, the failing ones first.
fn server_table(visit: &Visit, servers: &Servers<'_>, found: &[Offer<'_>], search: &str) -> Html {
    let found: BTreeSet<_> =
        found.iter().flat_map(|offer| &offer.hosts).map(|host| host.node_id).collect();
    let is_found = |host: &MapAgent| {
        found.contains(&host.node_id)
            || search.split_whitespace().all(|word| map::describes(word, host))
    };
    let mut shown: Vec<_> =
        servers.values().filter(|(_, hosts)| hosts.iter().any(is_found)).collect();
    shown.sort_by_key(|(server, _)| server.error.is_none());

    let rows = html! { @for (server, hosts) in shown {
        tr { (cells(&[
            &html! {
                p { (ui::code(&server.server)) }
                p.muted { "on " (peers::few(visit, hosts)) }
                @if let Some(error) = &server.error { p.muted { (untrusted(&error.message)) } }
            },
            &match &server.error {
                Some(error) if error.code == Code::Timeout => ui::badge(Tone::Warn, "No answer yet"),
                Some(_) => ui::badge(Tone::Bad, "No list"),
                None => ui::badge(Tone::Quiet, &count(server.tool_count, "tool")),
            },
        ])) }
    } };

    ui::table(
        "Servers",
        &["Server", "Tools"],
        rows,
        empty("This agent may use no such server.", ""),
    )
}
