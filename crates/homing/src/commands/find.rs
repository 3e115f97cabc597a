//! `homing find`: searches for agents.

use std::time::Duration;

use clap::Args;
use homing_api::documents::{FindRequest, Found, FoundAgent};
use homing_types::Service;

use super::{OK, Outcome};
use crate::output;
use crate::render::Table;
use crate::session::Session;

/// The longest wait that a registry accepts for a federated search.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(10);

/// Search your fleets and registries by keyword, tool, tag, service or protocol
#[derive(Debug, Args)]
#[command(after_help = help_text!("find"))]
pub(crate) struct FindArgs {
    /// Words to look for in names, cards and MCP tools
    query: Vec<String>,
    /// Require this tag; may be repeated
    #[arg(long, value_name = "TAG")]
    tag: Vec<String>,
    /// Require this service; may be repeated
    #[arg(long, value_name = "SERVICE")]
    service: Vec<Service>,
    /// Require this skill; may be repeated
    #[arg(long, value_name = "SKILL")]
    skill: Vec<String>,
    /// Require one of these protocols, such as mcp or a2a; may be repeated
    #[arg(long, value_name = "PROTOCOL")]
    protocol: Vec<String>,
    /// Search only the members of this fleet
    #[arg(long, value_name = "FLEET")]
    fleet: Option<String>,
    /// Maximum number of results
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: u32,
}

pub(crate) async fn run(session: &Session, args: &FindArgs) -> Outcome {
    let request = FindRequest {
        query: args.query.join(" "),
        tags: args.tag.iter().map(|tag| tag.trim_start_matches("tag:").to_owned()).collect(),
        skills: args.skill.clone(),
        protocols: args.protocol.clone(),
        limit: Some(args.limit),
        timeout_ms: session.timeout.map(|t| t.min(REGISTRY_WAIT_MAX).as_millis().max(1) as u64),
        services: args.service.clone(),
    };
    let found = session.client()?.find(args.fleet.as_deref(), &request).await?;
    let names = || found.hits.iter().map(|hit| hit.address.to_string()).collect();
    session.out.result(&found, names, || text(&found));
    if found.partial && session.timeout.is_some_and(|timeout| timeout > REGISTRY_WAIT_MAX) {
        output::inform(&format!(
            "note: a search waits at most {REGISTRY_WAIT_MAX:?} for registries, whatever --timeout is"
        ));
    }
    Ok(OK)
}

/// Returns the name to call an agent by, which for a member includes its fleet.
fn name(hit: &FoundAgent) -> Option<String> {
    let name = hit.name.as_ref()?;
    Some(hit.fleet.as_ref().map_or_else(|| name.to_string(), |fleet| format!("{name}.{fleet}")))
}

fn text(found: &Found) -> String {
    let mut text = Table::of(&found.hits)
        .column("SCORE", |hit| format!("{:.2}", hit.score))
        .list("NAME", name)
        .column("ADDRESS", |hit| hit.address)
        .column("TITLE", |hit| &hit.title)
        .column("TAGS", |hit| hit.tags.join(" "))
        .list("SERVICES", |hit| &hit.services)
        .optional(&["SCORE", "TAGS", "TITLE"])
        .notes(|hit| {
            let note = || format!("{} · from {}", hit.matched.join(", "), hit.origin);
            (!hit.matched.is_empty()).then(note)
        })
        .render_or("no matching agents found\n");
    for asked in found.asked.iter().filter(|asked| asked.state != "answered") {
        let why = asked.why.as_ref().map_or_default(|why| format!(": {why}"));
        text.push_str(&format!("{} did not answer ({}{why})\n", asked.peer, asked.state));
    }
    text
}
