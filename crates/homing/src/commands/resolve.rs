//! `homing resolve`: the current, proven record behind a name, address, node ID or reference.

use clap::Args;
use homing_api::documents::Resolution;

use super::Outcome;
use super::attest::view::digest_line;
use crate::render::{certificate_fields, fields, identity, listed, words};
use crate::session::Session;

/// Look up an agent's verified record or a reference's value
#[derive(Debug, Args)]
#[command(after_help = help_text!("resolve"))]
pub(crate) struct ResolveArgs {
    /// An agent (name, address or node ID, or tag:TAG) or a reference (NAME, AGENT/NAME or IPNS name)
    what: String,
}

pub(crate) async fn run(session: &Session, args: &ResolveArgs) -> Outcome {
    if is_reference(&args.what) || is_own_reference(session, &args.what).await? {
        return super::reference::resolve(session, &args.what).await;
    }
    let found = session.client()?.resolve(&args.what, session.answer_timeout()).await?;
    session.finish(&found, || vec![found.peer.node_id.to_string()], || text(&found))
}

/// Returns whether a bare name is one of this agent's references, which take precedence.
async fn is_own_reference(session: &Session, what: &str) -> Result<bool, homing_api::ApiError> {
    if what.parse::<homing_types::ReferenceName>().is_err() {
        return Ok(false);
    }
    // An agent of that name can be looked up even while the list cannot be had.
    let Ok(list) = session.client()?.references().await else { return Ok(false) };
    Ok(list.references.iter().any(|r| r.own && r.name.as_deref() == Some(what)))
}

/// Detects a reference. Agent identifiers have no slash, and names are shorter than IPNS names.
fn is_reference(what: &str) -> bool {
    homing_os::spelling::peer(what).contains('/') || what.parse::<homing_types::IpnsName>().is_ok()
}

fn text(found: &Resolution) -> String {
    let valid = words::duration(found.expires.0.since(homing_os::clock::wall()));
    let replicas = found.replicas.map(|n| format!(" (returned by {})", words::count(n, "node")));
    let by = found.answered_by.as_ref().map(|p| format!(" ({})", p.label())).or(replicas);
    let (by, age) = (by.unwrap_or_default(), words::age(found.issued));
    let spent = found.spent.iter().map(|l| format!("{} {}", l.layer, words::millis(l.elapsed_ms)));

    let mut pairs = identity(&found.peer);
    if found.layer == "fleet" {
        pairs.push((
            "state",
            format!("an offline member, last heard of {}", words::ago(found.issued)),
        ));
        return fields(&pairs);
    }

    pairs.extend([
        ("signed by", format!("{}  ✓ signature  ✓ valid {valid}", found.public_key)),
        ("sequence", found.sequence.to_string()),
        ("relays", listed(&found.relays)),
        ("direct", listed(&found.direct)),
        ("services", listed(&found.services)),
        ("found", format!("{}{by}, {age} old · {}", found.layer, listed(spent))),
    ]);
    pairs.extend(
        found.attestation.iter().map(|d| ("evidence", digest_line(d, &found.peer.label()))),
    );
    pairs.extend(certificate_fields(found.certificate.as_ref()));
    fields(&pairs)
}
