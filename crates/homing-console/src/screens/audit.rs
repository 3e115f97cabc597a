//! The audit log. The browser verifies each entry as it scrolls into view.

use std::collections::BTreeMap;

use homing_api::client::with_query;
use homing_api::documents::{AuditEntry, AuditLog, TrustList};
use homing_api::references::ReferenceList;
use homing_api::words::count;
use homing_api::{ApiError, Code, Stamp, operations as op};
use homing_types::Wall;
use maud::{Html, html};

use super::rosters;
use crate::drawings::timeline::{self, Mark};
use crate::ui::format::{self, NONE, abbreviate, capitalize, untrusted};
use crate::ui::proofs::{self, signed, signed_as};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

const KINDS: [(&str, Tone); 7] = [
    ("trust", Tone::Info),
    ("fleet", Tone::Info),
    ("record", Tone::Info),
    ("reference", Tone::Warn),
    ("evidence", Tone::Info),
    ("key", Tone::Quiet),
    ("role", Tone::Quiet),
];

/// The local names of the node IDs and IPNS names that entries refer to.
pub(super) struct Names(BTreeMap<String, String>);

impl Names {
    pub(super) async fn load(visit: &Visit) -> Result<Self, ApiError> {
        let mut names = vec![(visit.node_id().to_string(), visit.label())];
        for entry in visit.fetch::<TrustList>(op::TRUST).await?.entries {
            names.push((entry.peer.node_id.to_string(), entry.peer.label()));
        }
        for roster in rosters::load(visit).await? {
            for member in &roster.members {
                names
                    .extend(member.membership.full_name().map(|n| (member.node_id.to_string(), n)));
            }
        }
        for reference in visit.fetch::<ReferenceList>(op::REFERENCES_KNOWN).await?.references {
            names.extend(reference.ipns.map(|ipns| (ipns, reference.reference)));
        }
        // The first name of an identifier wins.
        Ok(Self(names.into_iter().rev().collect()))
    }

    /// Shows an entry's subject. The name is not signed, so the identifier stays next to it.
    pub(super) fn subject(&self, entry: &AuditEntry) -> Html {
        let id = entry.subject.as_str();
        let is_invitation = field(entry, "kind") == "fleet"
            && matches!(field(entry, "event"), "invited" | "revoked" | "extended" | "closed");
        let name = self.0.get(id).map(String::as_str).or(is_invitation.then_some("invitation"));
        let shown = html! { @match name {
            Some(name) => { span.name { (name) } " " span.muted { (ui::code(&format::truncate(id, 10))) } }
            None => (ui::code(&abbreviate(id))),
        } };
        signed_as("subject", id, shown)
    }

    /// Names who caused an entry, as far as the kind of change tells.
    pub(super) fn actor(&self, entry: &AuditEntry) -> Html {
        let name = |id: &str| self.0.get(id).cloned().unwrap_or_else(|| format!("{id:.10}"));
        let (from, to) = (field(entry, "from"), field(entry, "to"));
        let actor = match (field(entry, "kind"), field(entry, "event")) {
            ("trust", _) if to == "expired" => NONE.to_owned(),
            ("trust", _) if trust_change(from, to).1 => name(&entry.subject),
            ("fleet", "admitted" | "left") => name(&entry.subject),
            ("fleet", _) => "a fleet signer".to_owned(),
            _ => name(&entry.author.to_string()),
        };
        html! { span.actor { (untrusted(&actor)) } }
    }
}

/// Returns what happened to the member that an entry is about, if it is about one.
pub(super) fn predicate(entry: &AuditEntry) -> Option<&str> {
    field(entry, "detail").strip_prefix(&format!("{:.10} ", entry.subject))
}

/// Describes a change of trust, and returns whether the peer made it.
fn trust_change(from: &str, to: &str) -> (&'static str, bool) {
    match (from, to) {
        (_, "pending") => ("Asked for trust", true),
        (_, "requested") => ("Asked for trust", false),
        ("requested", "mutual") => ("Approved", true),
        ("mutual", "mutual") => ("Changed the terms", false),
        (_, "mutual") => ("Approved", false),
        (_, "rejected_by_peer") => ("Rejected", true),
        (_, "rejected_by_us") => ("Rejected", false),
        (_, "revoked_by_peer") => ("Revoked", true),
        (_, "revoked_by_us") => ("Revoked", false),
        (_, "expired") => ("Expired", false),
        _ => ("Changed", false),
    }
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    // A filter that cannot be read must not replace its form.
    match entries(visit).await {
        Err(error) if matches!(error.code, Code::Usage | Code::NotFound) => {
            let body = html! { section.card aria-label="Audit log" { (toolbar(visit)) (ui::problem(&error)) } };
            Ok(Screen::new("Audit", "", body))
        }
        screen => screen,
    }
}

async fn entries(visit: &Visit) -> Result<Screen, ApiError> {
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
        (incomplete(&log.problems))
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

/// Says why a list may be incomplete.
pub(super) fn incomplete(problems: &[String]) -> Html {
    html! { @for problem in problems {
        p { (ui::badge(Tone::Warn, "May be incomplete")) " " (untrusted(problem)) }
    } }
}

fn toolbar(visit: &Visit) -> Html {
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

fn chart(entries: &[AuditEntry]) -> Html {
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

fn table(visit: &Visit, names: &Names, entries: &[AuditEntry]) -> Html {
    let rows = html! { @for entry in entries {
        @let index = entry.index.to_string();
        @let link = html! { a.name href={ "/audit/" (index) } { "Entry " (index) } };
        @let verdict = proofs::verdict("audit", &op::AUDIT_PROOF.replace("{index}", &index), "");
        tr id={ "entry-" (index) } data-claims { (ui::cells(&[
            &signed_as("index", &entry.sequence.to_string(), link),
            &signed_as("owner", &visit.node_id().to_string(), verdict),
            &signed_as("time", &entry.time.to_string(), format::time(entry.time)),
            &html! { span.tag { (signed("kind", field(entry, "kind"))) } },
            &names.actor(entry),
            &names.subject(entry),
            &change(entry),
        ])) }
    } };
    let columns = ["Entry", "Proof", "When", "Kind", "By", "Subject", "Change"];
    ui::table("Entries", &columns, rows, ui::empty("No entry matches these filters.", ""))
}

pub(super) fn field<'e>(entry: &'e AuditEntry, name: &str) -> &'e str {
    entry.fact.get(name).and_then(|value| value.as_str()).unwrap_or_default()
}

/// Describes an entry's fact.
pub(super) fn change(entry: &AuditEntry) -> Html {
    let text = |name| signed(name, field(entry, name));
    let short =
        |name| signed_as(name, field(entry, name), ui::code(&abbreviate(field(entry, name))));
    let flag = |name, yes, no| {
        let is_set = entry.fact.get(name).is_some_and(|value| *value == true);
        signed_as(name, &is_set.to_string(), untrusted(if is_set { yes } else { no }))
    };

    html! { @match field(entry, "kind") {
        "trust" => {
            (trust_change(field(entry, "from"), field(entry, "to")).0) " "
            span.muted { "(" (text("from")) " → " (text("to")) ")" }
            @if !field(entry, "services").is_empty() { " It may use " (text("services")) "." }
        }
        "record" => (flag("withdrawn", "Withdrew its record", "Published new endpoints")),
        "reference" => { "Points to " (short("value")) }
        "evidence" => { (text("evidence")) ": " (text("verdict")) }
        "fleet" => {
            @let detail = field(entry, "detail");
            (text("name")) ": " (signed_as("detail", detail, untrusted(predicate(entry).unwrap_or(detail))))
            @if field(entry, "event") == "policy" {
                " " a href=(with_query("/policy", &[("fleet", Some(field(entry, "name")))])) { "Current policy" }
            }
        }
        "role" => (flag("on", "Enabled", "Disabled")),
        _ => (text("event")),
    } }
}
