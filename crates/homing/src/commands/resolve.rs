//! `homing resolve`: the current, proven record behind a name, address, node ID or reference.

use clap::Args;
use homing_api::attestation::AttestedResolution;

use super::attest::view::digest_line;
use super::{OK, Outcome};
use crate::render::{fields, time};
use crate::session::Session;

/// Look up an agent's verified record or a reference's value
#[derive(Debug, Args)]
#[command(after_help = help_text!("resolve"))]
pub(crate) struct ResolveArgs {
    /// An agent (name, address or node ID) or a reference (NAME, AGENT/NAME or IPNS name)
    what: String,
}

pub(crate) async fn run(session: &Session, args: &ResolveArgs) -> Outcome {
    if is_reference(&args.what) {
        return super::reference::resolve(session, &args.what).await;
    }
    if is_own_reference(session, &args.what).await? {
        return super::reference::resolve(session, &args.what).await;
    }
    let found =
        session.client()?.resolve_with_evidence(&args.what, session.answer_timeout()).await?;
    session.out.result(&found, || vec![found.resolution.peer.node_id.to_string()], || text(&found));
    Ok(OK)
}

/// Returns whether a bare name is one of this agent's references, which take precedence.
async fn is_own_reference(session: &Session, what: &str) -> Result<bool, homing_api::ApiError> {
    if what.parse::<homing_base::ReferenceName>().is_err() {
        return Ok(false);
    }
    let list = session.client()?.references().await?;
    Ok(list.references.iter().any(|r| r.own && r.name.as_deref() == Some(what)))
}

/// Detects a reference. Agent identifiers have no slash, and names are shorter than IPNS names.
fn is_reference(what: &str) -> bool {
    homing_node::spelling::peer(what).contains('/') || what.parse::<homing_base::IpnsName>().is_ok()
}

fn text(AttestedResolution { resolution: found, attestation }: &AttestedResolution) -> String {
    let join = |list: Vec<String>| if list.is_empty() { "–".to_owned() } else { list.join(", ") };
    let valid = found.expires.0.since(homing_node::clock::wall());
    let shown = found.replicas.map(|n| match n {
        1 => " (returned by 1 node)".to_owned(),
        n => format!(" (returned by {n} nodes)"),
    });
    let by = found
        .answered_by
        .as_ref()
        .map(|p| format!(" ({})", p.label()))
        .or(shown)
        .unwrap_or_default();
    let spent: Vec<_> =
        found.spent.iter().map(|l| format!("{} {}", l.layer, time::millis(l.elapsed_ms))).collect();
    let mut pairs = vec![
        ("name", found.peer.name.as_ref().map_or_else(|| "–".to_owned(), ToString::to_string)),
        ("address", found.peer.address.to_string()),
        ("node ID", found.peer.node_id.to_string()),
        ("signed by", format!("{}  ✓ signature  ✓ valid {}", found.public_key, time::short(valid))),
        ("sequence", found.sequence.to_string()),
        ("relays", join(found.relays.iter().map(ToString::to_string).collect())),
        ("direct", join(found.direct.iter().map(ToString::to_string).collect())),
        ("services", join(found.services.iter().map(ToString::to_string).collect())),
        (
            "found",
            format!("{}{by}, {} old · {}", found.layer, time::age(found.issued), spent.join(", ")),
        ),
    ];
    pairs.extend(attestation.iter().map(|d| ("evidence", digest_line(d, &found.peer.label()))));
    fields(&pairs)
}
