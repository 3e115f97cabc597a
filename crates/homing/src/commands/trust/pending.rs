//! `homing pending`: shows each request with the terms that an approval would grant.

use homing_api::documents::{Pending, PendingRequest};
use homing_api::trust::GrantEffect;
use homing_api::{ApiError, HOMING};

use super::{Shown, expiry, limits, peer_table, warnings};
use crate::commands::{OK, Outcome};
use crate::output::{self, Format};
use crate::render::{words, yes_no};
use crate::session::Session;

pub(crate) async fn pending(session: &Session) -> Outcome {
    let mut shown = Shown::read(&session.home);
    let pending = shown.list(session.client()?).await?;
    // A list of IDs shows no terms.
    if session.out.format != Format::Name {
        shown.write(&session.home);
    }
    let names = || pending.requests.iter().map(|r| r.peer.node_id.to_string()).collect();
    session.out.result(&pending, names, || pending_text(&pending));
    if !pending.requests.is_empty() && !session.out.format.is_json() {
        let first = unique_label(session, &pending).await?;
        let terms = pending.requests[0].standing.terms.as_ref();
        let terms = terms.map_or_default(|terms| format!(" --terms {}", terms.id));
        output::inform(&format!(
            "approve with: {HOMING} approve {first}{terms}\n(add --allow SERVICE to choose what it may use)"
        ));
    }
    Ok(OK)
}

/// Returns the first requester's name, or its node ID if the name is ambiguous.
async fn unique_label(session: &Session, pending: &Pending) -> Result<String, ApiError> {
    let first = &pending.requests[0].peer;
    let trusted = session.client()?.trust_list().await?.entries;
    let others =
        pending.requests[1..].iter().map(|r| &r.peer).chain(trusted.iter().map(|t| &t.peer));
    let mut others = others.filter(|other| other.node_id != first.node_id);
    let taken = first.name.is_some() && others.any(|other| other.name == first.name);
    Ok(if taken || !pending.requests[0].standing.warnings().is_empty() {
        first.node_id.fmt_short()
    } else {
        first.label()
    })
}

fn pending_text(pending: &Pending) -> String {
    peer_table(&pending.requests, |r| &r.peer)
        .column("ASKS FOR", |r| {
            limits::after(words::scope(r.services.as_deref()), r.requested_limits())
        })
        .column("EXPIRES", |r| expiry(r.end()))
        .list("REASON", |r| &r.reason)
        .column("AGE", |r| words::age(r.asked))
        .column("SEEN BEFORE", |r| yes_no(r.seen_before))
        .optional(&["ADDRESS", "AGE", "SEEN BEFORE"])
        .notes(request_notes)
        .render_or("no pending requests\n")
}

fn request_notes(request: &PendingRequest) -> Vec<String> {
    let mut notes = warnings(&request.standing);
    notes.extend(request.further_terms());
    if let Some(fleet) = request.standing.fleet.as_ref().and_then(|fleet| fleet.member_of.first()) {
        notes.push(if request.standing.our_effect() == Some(GrantEffect::BeyondPolicy) {
            format!("member of fleet {fleet}: widening its grant takes --beyond-policy")
        } else {
            format!("member of fleet {fleet}: approving only narrows the policy, unless you add --beyond-policy")
        });
    }
    notes
}
