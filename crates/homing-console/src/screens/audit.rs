//! The audit log. The browser verifies each entry as it scrolls into view.

use homing_api::audit::{AuditEntry, AuditLog};
use homing_api::client::with_query;
use homing_api::fleets::{FleetList, FleetMembers};
use homing_api::references::ReferenceList;
use homing_api::trust::TrustList;
use homing_api::words::count;
use homing_api::{ApiError, Stamp, operations as op};
use homing_base::Wall;
use maud::{Markup, html};

use super::fleets;
use crate::drawings::timeline::{self, Mark};
use crate::ui::format::{self, abbreviate, capitalize, untrusted};
use crate::ui::proofs::{self, signed, signed_as};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

const KINDS: [(&str, Tone); 7] = [
    ("trust", Tone::Good),
    ("fleet", Tone::Good),
    ("record", Tone::Info),
    ("reference", Tone::Warn),
    ("evidence", Tone::Info),
    ("key", Tone::Quiet),
    ("role", Tone::Quiet),
];

/// The local names of the node IDs and IPNS names that entries refer to.
pub(super) struct Names(Vec<(String, String)>);

impl Names {
    pub(super) async fn load(visit: &Visit) -> Result<Self, ApiError> {
        let mut names = vec![(visit.node_id().to_string(), visit.label())];
        for entry in visit.fetch::<TrustList>(op::TRUST).await?.entries {
            names.push((entry.peer.node_id.to_string(), entry.peer.label()));
        }
        for fleet in visit.fetch::<FleetList>(op::FLEETS).await?.fleets {
            let list =
                visit.fetch::<FleetMembers>(&fleets::source(op::FLEET_MEMBERS, &fleet)).await;
            for member in list.into_iter().flat_map(|list| list.members) {
                names
                    .extend(member.membership.full_name().map(|n| (member.node_id.to_string(), n)));
            }
        }
        for reference in visit.fetch::<ReferenceList>(op::REFERENCES).await?.references {
            names.extend(reference.ipns.map(|ipns| (ipns, reference.reference)));
        }
        Ok(Self(names))
    }

    /// Shows an entry's subject. The name is not signed, so the identifier stays next to it.
    pub(super) fn subject(&self, entry: &AuditEntry) -> Markup {
        let shown = html! { @match self.0.iter().find(|(id, _)| *id == entry.subject) {
            Some((id, name)) => { span.name { (name) } " " span.muted { (ui::code(&format::truncate(id, 10))) } }
            None => (ui::code(&abbreviate(&entry.subject))),
        } };
        signed_as("subject", &entry.subject, shown)
    }
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let names = Names::load(visit).await?;
    let since = visit.query.optional("since").map(Stamp::parse_since).transpose()?;
    let since = since.map(|since| since.to_string());
    let filters = [
        ("kind", visit.query.optional("kind")),
        ("subject", visit.query.optional("subject")),
        ("since", since.as_deref()),
    ];
    let paging = [
        ("reverse", Some("true")),
        ("limit", Some("50")),
        ("start", visit.query.optional("start")),
    ];
    let path = with_query(op::AUDIT, &[filters, paging].concat());
    let log: AuditLog = visit.fetch(&path).await?;
    let body = html! { section.card aria-label="Audit log" {
        (toolbar(visit))
        (chart(&log.entries))
        (table(visit, &names, &log.entries))
        p.pager {
            a href="/audit/verify" { "Verify a proof from another agent" }
            @if visit.query.optional("start").is_some() { a.button href=(visit.link("start", "")) { "Newest" } }
            @if let Some(next) = log.next { a.button href=(visit.link("start", &next.to_string())) { "Older" } }
        }
    } };
    let flag = |(name, value): (&str, Option<&str>)| {
        Some(format!(" --{name} {}", format::argument(value?)))
    };
    let flags: String = filters.into_iter().filter_map(flag).collect();
    let size = count(log.size, "signed entry");
    Ok(Screen::new(
        "Audit",
        &format!("The log has {size}. Your browser checks each proof itself."),
        body,
    )
    .source(&format!("homing audit log{flags}"), &path)
    .source("homing audit verify", "")
    .source("homing audit anchor status", ""))
}

fn toolbar(visit: &Visit) -> Markup {
    html! { form.toolbar role="search" {
        (forms::field("Subject", "subject", visit.query.text("subject"), "name or node ID"))
        (forms::field("Since", "since", visit.query.text("since"), "24h or 2026-11-21"))
        (forms::hidden("kind", visit.query.text("kind")))
        button { "Filter" }
        div.chips {
            (forms::chip(visit, "kind", "", html! { "All" }))
            @for (kind, _) in KINDS { (forms::chip(visit, "kind", kind, html! { (capitalize(kind)) })) }
        }
    } }
}

fn chart(entries: &[AuditEntry]) -> Markup {
    let mark = |entry: &AuditEntry| {
        let (lane, tone) = KINDS.into_iter().find(|(name, _)| *name == field(entry, "kind"))?;
        Some(Mark { lane, tone, start: entry.time.0, end: None })
    };
    let marks: Vec<_> = entries.iter().filter_map(mark).collect();
    timeline::draw(
        "Entries over time",
        &marks,
        entries.first().map_or(Wall(0), |entry| entry.time.0),
    )
}

fn table(visit: &Visit, names: &Names, entries: &[AuditEntry]) -> Markup {
    let rows = html! { @for entry in entries {
        @let index = entry.index.to_string();
        @let verdict = proofs::verdict("audit", &op::AUDIT_PROOF.replace("{index}", &index), "");
        tr id={ "entry-" (index) } data-claims { (ui::cells(&[
            &signed_as("index", &index, html! { a.name href={ "/audit/" (index) } { "Entry " (index) } }),
            &signed_as("owner", &visit.node_id().to_string(), verdict),
            &signed_as("time", &entry.time.to_string(), format::time(entry.time)),
            &html! { span.tag { (signed("kind", field(entry, "kind"))) } },
            &names.subject(entry),
            &change(entry),
        ])) }
    } };
    let columns = ["Entry", "Proof", "When", "Kind", "Subject", "Change"];
    ui::table("Entries", &columns, rows, ui::empty("No entry matches these filters.", ""))
}

pub(super) fn field<'e>(entry: &'e AuditEntry, name: &str) -> &'e str {
    entry.fact.get(name).and_then(|value| value.as_str()).unwrap_or_default()
}

/// Describes an entry's fact.
pub(super) fn change(entry: &AuditEntry) -> Markup {
    let text = |name| signed(name, field(entry, name));
    let short =
        |name| signed_as(name, field(entry, name), ui::code(&abbreviate(field(entry, name))));
    let flag = |name, yes, no| {
        let is_set = entry.fact.get(name).is_some_and(|value| *value == true);
        signed_as(name, &is_set.to_string(), untrusted(if is_set { yes } else { no }))
    };
    html! { @match field(entry, "kind") {
        "trust" => { (text("from")) " → " (text("to")) }
        "record" => { (flag("withdrawn", "withdrawn", "new endpoints")) " " (short("new")) }
        "reference" => { "points to " (short("value")) }
        "evidence" => { (text("evidence")) ": " (text("verdict")) }
        "fleet" => { (text("name")) ": " (text("detail")) }
        "role" => (flag("on", "enabled", "disabled")),
        _ => (text("event")),
    } }
}
