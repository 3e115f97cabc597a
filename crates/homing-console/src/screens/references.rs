//! References and stored content.

use homing_api::client::with_query;
use homing_api::content::ContentList;
use homing_api::documents::{ReferenceHistory, ReferenceVersion};
use homing_api::references::{Reference, ReferenceList, ReferenceState};
use homing_api::words::{bytes, count};
use homing_api::{ApiError, Code, Stamp, operations as op};
use homing_types::Wall;
use maud::{Html, html};

use super::audit::incomplete;
use crate::drawings::timeline::{self, Mark};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE, time, time_or};
use crate::ui::{self, Tone, card, cells, empty, forms, identifier, peers, proofs};
use crate::visit::{Screen, Visit};

/// The latest versions that a reference's page lists.
const HISTORY_ROWS: usize = 256;

/// Lists the references. The screen is refreshed often, so it leaves asking the keepers to the
/// daemon's upkeep, unless a new host has to get its references back.
async fn list(visit: &Visit) -> Result<Vec<Reference>, ApiError> {
    let known = visit.fetch::<ReferenceList>(op::REFERENCES_KNOWN).await?.references;
    if !known.is_empty() {
        return Ok(known);
    }
    Ok(visit.fetch::<ReferenceList>(op::REFERENCES).await?.references)
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let references = list(visit).await?;
    let content: ContentList = visit.fetch(op::CONTENT).await?;

    let mut rows = Vec::new();
    for reference in references.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        rows.push(row(visit, reference));
    }
    let columns = [
        "Reference",
        "State",
        "Points to",
        "Since",
        "Kept alive by",
        "Time left",
        "Signature",
        "Action",
    ];
    let none = empty(
        "A reference is a signed name for content that changes.",
        "homing publish NAME --file FILE",
    );

    let body = html! {
        (card("References", html! {
            (ui::table("References", &columns, html! { @for row in &rows { (row) } }, none))
            (ui::pager(visit, "offset", references.len()))
        }))
        (card("Content", files(visit, &content, &references)))
    };

    let summary = format!(
        "{}, {} at risk. {} stored.",
        count(references.len(), "reference"),
        references
            .iter()
            .filter(|reference| matches!(tone(reference), Tone::Warn | Tone::Bad))
            .count(),
        count(content.items.len(), "file"),
    );
    Ok(Screen::new("References and content", &summary, body)
        .source("homing ref list", op::REFERENCES)
        .source("homing content list", op::CONTENT))
}

pub(super) async fn render_one(visit: &Visit, name: &str) -> Result<Screen, ApiError> {
    let references = list(visit).await?;
    let missing = || {
        ApiError::new(Code::NotFound, "this reference is not known here").hint("homing ref list")
    };
    let reference = references.iter().find(|known| known.reference == name).ok_or_else(missing)?;

    // If the proof or the history fails, its card shows the error, and the page stays.
    let proof = visit.session.backend.call(&export(reference), None).await;
    let path = with_query(op::REFERENCE_HISTORY, &[("name", Some(&reference.reference))]);
    let past = visit.fetch::<ReferenceHistory>(&path).await;

    let body = html! {
        div.columns data-claims {
            (card("Current version", html! {
                (ui::facts(&[
                    ("Name", &signed_name(visit, reference)),
                    ("State", &state(reference)),
                    ("Points to", &signed("value", reference.value.as_deref())),
                    ("IPNS name", &signed("ipns", reference.ipns.as_deref())),
                    ("Kept alive by", &keepers(reference)),
                    ("Time left", &remaining(reference)),
                    ("Next refresh", &time_or(reference.next, NONE)),
                ]))
                (renew(visit, reference))
            }))
            (card("Signature", html! { @match &proof {
                Ok(proof) => (proofs::checks("reference", &String::from_utf8_lossy(proof))),
                Err(error) => (ui::problem(error)),
            } }))
        }
        (card("History", html! { @match &past {
            Ok(past) => { (incomplete(&past.problems)) (history(&past.versions)) }
            Err(error) => (ui::problem(error)),
        } }))
    };

    let summary = if reference.is_lasting() {
        "It lasts until it is withdrawn.".to_owned()
    } else {
        format!("It stays resolvable for {} without a renewal.", reference.time_left())
    };
    Ok(Screen::new(name, &summary, body)
        .source(&format!("homing resolve {}", format::argument(name)), &export(reference)))
}

pub(super) fn link(reference: &Reference) -> Html {
    html! { a.name href={ "/references/" (reference.reference) } { (reference.reference) } }
}

fn export(reference: &Reference) -> String {
    with_query(op::REFERENCE_EXPORT, &[("reference", Some(&reference.reference))])
}

fn row(visit: &Visit, reference: &Reference) -> Html {
    // A sequence is the time of publication.
    let since = reference.sequence.map(|it| Stamp(Wall(it)).min(Stamp::now()));
    let version = format!("{:?}{:?}", reference.sequence, reference.expires);
    let has_record =
        !matches!(reference.state, ReferenceState::Unknown | ReferenceState::Withdrawn);
    html! { tr id={ "reference-" (reference.reference) } data-claims { (cells(&[
        &signed_name(visit, reference),
        &state(reference),
        &signed("value", reference.value.as_deref()),
        &time_or(since, NONE),
        &keepers(reference),
        &remaining(reference),
        &html! { @if has_record { (proofs::verdict("reference", &export(reference), &version)) } },
        &renew(visit, reference),
    ])) } }
}

/// Shows the name for the browser to check against the owner's binding, or else the IPNS key.
fn signed_name(visit: &Visit, reference: &Reference) -> Html {
    let owner = reference.owner.as_ref().map(|owner| owner.node_id);
    let (field, value) = match owner.zip(reference.name.as_ref()) {
        _ if reference.own => ("binding", format!("{}/{}", visit.node_id(), reference.reference)),
        Some((owner, name)) => ("binding", format!("{owner}/{name}")),
        None => ("ipns", reference.reference.clone()),
    };
    proofs::signed_as(field, &value, link(reference))
}

fn signed(field: &str, value: Option<&str>) -> Html {
    value.map_or_else(
        || html! { (NONE) },
        |value| proofs::signed_as(field, value, identifier(value)),
    )
}

fn tone(reference: &Reference) -> Tone {
    match reference.state {
        ReferenceState::Ok => Tone::Good,
        ReferenceState::Announcing => Tone::Info,
        ReferenceState::Alone | ReferenceState::Expiring | ReferenceState::Unknown => Tone::Warn,
        ReferenceState::Expired => Tone::Bad,
        ReferenceState::Withdrawn => Tone::Quiet,
    }
}

fn state(reference: &Reference) -> Html {
    let text = match reference.state {
        ReferenceState::Ok => "healthy",
        ReferenceState::Alone => "no replicas",
        other => other.as_str(),
    };
    ui::badge(tone(reference), &format::capitalize(text))
}

fn keepers(reference: &Reference) -> Html {
    html! {
        @for keeper in &reference.keepers {
            p { (peers::link(&keeper.peer)) @if keeper.holds_until.is_none() { " (unconfirmed)" } }
        }
        (count(reference.replicas.unwrap_or(0), "DHT node"))
    }
}

fn remaining(reference: &Reference) -> Html {
    let share = (reference.remaining_s as f64 / reference.lifetime_s.max(1) as f64).min(1.0);
    html! { span.gauge { (ui::bar(tone(reference), share)) (reference.time_left()) } }
}

fn renew(visit: &Visit, reference: &Reference) -> Html {
    let name = &reference.reference;
    html! { @if reference.own && reference.state != ReferenceState::Withdrawn {
        (forms::action(visit, "/renew", &[("name", name)], html! { button aria-label={ "Renew " (name) } { "Renew" } }))
    } }
}

fn history(versions: &[ReferenceVersion]) -> Html {
    let versions = &versions[versions.len().saturating_sub(HISTORY_ROWS)..];
    let mark = |v: &ReferenceVersion| Mark {
        lane: "Published",
        tone: Tone::Info,
        start: v.published.0,
        end: None,
    };
    let marks: Vec<_> = versions.iter().map(mark).collect();
    let rows = html! { @for version in versions.iter().rev() { tr {
        td { (time(version.published)) }
        td { @if version.withdrawn { "withdrawn" } @else { (ui::code(&version.value)) } }
        td { a href={ "/audit?subject=" (version.ipns) } { (version.sequence) } }
    } } };
    html! {
        (timeline::draw("Versions over time", &marks, Stamp::now().0))
        (ui::table(
            "Versions",
            &["Published", "Value", "Sequence"],
            rows,
            empty("No version is known.", "")
        ))
    }
}

fn files(visit: &Visit, content: &ContentList, references: &[Reference]) -> Html {
    let rows = html! { @for item in content.items.iter().skip(visit.offset("files")).take(PAGE_ROWS) {
        @let cid = item.cid.to_string();
        @let users = references.iter().filter(|r| r.value.as_ref().is_some_and(|value| value.ends_with(&cid)));
        tr { (cells(&[
            &identifier(&cid),
            &if item.whole { ui::badge(Tone::Good, "Complete") } else { ui::badge(Tone::Warn, "Partial") },
            &bytes(item.size_bytes),
            &time(item.since),
            &html! { @for reference in users { (link(reference)) " " } },
        ])) }
    } };
    html! {
        p.gauge.muted {
            (ui::bar(Tone::Info, content.used_bytes as f64 / content.max_bytes.max(1) as f64))
            (bytes(content.used_bytes)) " of " (bytes(content.max_bytes)) " used"
        }
        (ui::table(
            "Content",
            &["CID", "State", "Size", "Stored", "Referenced by"],
            rows,
            empty("No files are stored.", "")
        ))
        (ui::pager(visit, "files", content.items.len()))
    }
}
