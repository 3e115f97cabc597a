//! `homing ref`: manages mutable references.

use std::path::PathBuf;

use clap::Subcommand;
use homing_api::documents::AdoptReferences;
use homing_api::references::{
    KeepReference, Reference, ReferenceResolution, ResolveReference, WithdrawRequest,
};
use homing_api::{ApiError, Code, HOMING};
use homing_types::{IpnsName, IpnsRecord};

use super::audit::logs::warn_incomplete;
use super::delegation::write_new;
use super::plan::PlanFlags;
use super::{OK, Outcome};
use crate::render::{Table, fields, listed, words, yes_no};
use crate::session::Session;

/// Manage references
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("ref"))]
pub(crate) enum RefCommand {
    /// List this agent's references and those it keeps for others
    #[command(after_help = help_text!("ref-list"))]
    List,
    /// List the versions of a reference, from all hosts of its owner
    #[command(after_help = help_text!("ref-history"))]
    History {
        /// NAME or AGENT/NAME
        name: String,
    },
    /// Take over the references of an earlier host that had this name and another key
    #[command(after_help = help_text!("ref-adopt"))]
    Adopt {
        /// The reference name [default: all that running keepers have]
        name: Option<String>,
    },
    /// Renew a reference now instead of waiting for the automatic renewal
    #[command(after_help = help_text!("ref-renew"))]
    Renew {
        /// The reference name
        name: String,
    },
    /// Withdraw a reference and retire its key
    #[command(after_help = help_text!("ref-withdraw"))]
    Withdraw {
        /// The reference name
        name: String,
        #[command(flatten)]
        plan: PlanFlags,
    },
    /// Export the signed IPNS record for use with IPFS tools
    #[command(after_help = help_text!("ref-export"))]
    Export {
        /// NAME, AGENT/NAME or k51…
        reference: String,
        /// File to write; it must not exist
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Export a reference's key so that another agent can publish updates
    #[command(after_help = help_text!("ref-delegate"))]
    Delegate {
        /// The reference name
        name: String,
        /// File to write (mode 0600); it must not exist
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Keep another agent's reference and its content available while its owner is offline
    #[command(after_help = help_text!("ref-keep"))]
    Keep {
        /// AGENT/NAME or k51…
        reference: String,
        /// Stop keeping it, and delete its content here
        #[arg(long)]
        stop: bool,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

pub(crate) async fn run(session: &Session, command: RefCommand) -> Outcome {
    let client = session.client()?;
    match command {
        RefCommand::List => list(session).await,
        RefCommand::History { name } => history(session, &name).await,
        RefCommand::Adopt { name } => {
            let list = client.adopt_references(&AdoptReferences { name }).await?;
            let names = || list.references.iter().map(|it| it.reference.clone()).collect();
            let text = || {
                Table::of(&list.references)
                    .column("TAKEN OVER", |it| &it.reference)
                    .list("VALUE", |it| &it.value)
                    .column("KEPT BY", kept_by)
                    .render_or("nothing to take over\n")
            };
            session.finish(&list, names, text)
        }
        RefCommand::Renew { name } => show(session, &client.renew_reference(&name).await?),
        RefCommand::Withdraw { name, plan } => {
            let withdraw = async |apply| {
                client.withdraw_reference(&WithdrawRequest { name: name.clone(), apply }).await
            };
            let Some(reference) = plan.carry_out(session, withdraw).await? else { return Ok(OK) };
            let text =
                || format!("{name} is withdrawn; publishing it again gives it a new IPNS name\n");
            session.finish(&reference, || vec![name.clone()], text)
        }
        RefCommand::Export { reference, to } => export(session, &reference, to).await,
        RefCommand::Delegate { name, to } => super::delegation::delegate(session, &name, &to).await,
        RefCommand::Keep { reference, stop, plan } => {
            let keep = async |apply| {
                client
                    .keep_reference(&KeepReference {
                        reference: reference.clone(),
                        keep: !stop,
                        apply,
                    })
                    .await
            };
            let Some(done) = plan.carry_out(session, keep).await? else { return Ok(OK) };
            let text = match (stop, done.changed) {
                (false, _) => format!("keeping {reference} available\n"),
                (true, true) => {
                    format!("{reference} is no longer kept, unless its owner asks again\n")
                }
                (true, false) => format!("{reference} was not kept\n"),
            };
            session.finish(&done, || vec![reference.clone()], || text)
        }
    }
}

/// Runs `homing resolve` for a reference.
pub(crate) async fn resolve(session: &Session, what: &str) -> Outcome {
    let timeout_ms = u64::try_from(session.answer_timeout().as_millis()).unwrap_or(u64::MAX);
    let request = ResolveReference { reference: what.to_owned(), timeout_ms };
    let found = session.client()?.resolve_reference(&request).await?;
    if let Some(owner) = found.owner.as_ref().filter(|owner| !found.peers.contains(owner))
        && session.client()?.info().await?.node_id != owner.node_id
    {
        note_unconfirmed(what);
    }
    session.finish(&found, || vec![found.value.clone()], || resolved(&found))
}

/// Says that a reference has been resolved without its owner.
pub(super) fn note_unconfirmed(reference: &str) {
    crate::output::inform(&format!(
        "note: could not check that this is the latest version of {reference}, because its owner \
         has not answered, or has moved and cannot ask all its keepers"
    ));
}

fn resolved(found: &ReferenceResolution) -> String {
    let owner = found.owner.as_ref().map_or_else(
        || "– (a plain IPNS record)".to_owned(),
        |owner| format!("{}  ✓ ownership verified", owner.label()),
    );
    let peers: Vec<_> = found.peers.iter().map(homing_api::peers::PeerSummary::label).collect();
    let mut by = vec![found.layer.clone()];
    if found.replicas > 0 {
        by.push(format!("{} of {} copies agree", found.agreed, found.replicas));
    }
    if !peers.is_empty() {
        by.push(format!("held by {}", peers.join(", ")));
    }
    by.push(words::millis(found.elapsed_ms));
    fields(&[
        ("value", found.value.clone()),
        ("IPNS name", found.ipns.clone()),
        ("owner", owner),
        ("sequence", found.sequence.to_string()),
        ("valid", format!("✓ signature, {}", validity(found))),
        ("found", by.join(", ")),
    ])
}

fn validity(found: &ReferenceResolution) -> String {
    let bytes = data_encoding::BASE64.decode(found.record.as_bytes()).unwrap_or_default();
    let name = found.ipns.parse::<IpnsName>().ok().filter(|_| found.binding.is_some());
    match name.and_then(|name| IpnsRecord::verify_expired(&bytes, &name).ok()) {
        Some(record) if record.is_lasting() => "until withdrawn".to_owned(),
        _ => words::left(found.expires),
    }
}

fn show(session: &Session, reference: &Reference) -> Outcome {
    let names = || vec![reference.ipns.clone().unwrap_or_default()];
    session.finish(reference, names, || describe(reference, None))
}

/// Describes a reference, with the number of its files if that is known.
pub(super) fn describe(reference: &Reference, files: Option<u64>) -> String {
    let left =
        |ends| if reference.is_lasting() { reference.time_left() } else { words::left(ends) };
    let keeper = |k: &homing_api::references::Keeper| match k.holds_until {
        Some(until) => format!("{} ({})", k.peer.label(), left(until)),
        None if !k.trusted => {
            let peer = k.peer.label();
            format!("{peer} (skipped because it is not trusted: {HOMING} handshake {peer})")
        }
        None => format!("{} (no copy yet)", k.peer.label()),
    };
    let keepers: Vec<_> = reference.keepers.iter().map(keeper).collect();

    let away = "nobody; use --keepers PEER to keep it available while you are offline";
    let mut rows = vec![
        ("reference", reference.reference.clone()),
        ("value", listed(&reference.value)),
        ("IPNS name", listed(&reference.ipns)),
        ("sequence", listed(reference.sequence)),
        ("valid", listed(reference.expires.map(left))),
    ];
    if keepers.is_empty() {
        rows.push(("kept by", away.to_owned()));
    } else if has_content(reference) {
        rows.push(("kept by", keepers.join(", ")));
    } else {
        rows.push(("name at", keepers.join(", ")));
        rows.push(("content", "not stored by Homing; the keepers have only the name".to_owned()));
    }
    if let Some(files) = files {
        rows.insert(2, ("content", words::count(files, "file")));
    }

    fields(&rows)
}

async fn list(session: &Session) -> Outcome {
    let list = session.client()?.references().await?;
    let health = session.client()?.status(None).await?.health;
    if let Some(item) = health.iter().find(|item| item.code == "references_incomplete") {
        crate::output::inform(&format!("warning: this list may be incomplete: {}", item.text));
    }
    let names = || list.references.iter().map(|r| r.reference.clone()).collect();
    let text = || {
        Table::of(&list.references)
            .column("REFERENCE", |r| &r.reference)
            .column("STATE", |r| r.state.as_str())
            .column("LEFT", Reference::time_left)
            .list("SEQUENCE", |r| r.sequence)
            .list("VALUE", |r| &r.value)
            .column("KEPT BY", kept_by)
            .optional(&["SEQUENCE"])
            .render_or("no references\n")
    };
    session.finish(&list, names, text)
}

/// Returns whether a reference leads to content of the kind that agents store, unlike that in IPFS.
fn has_content(reference: &Reference) -> bool {
    reference.value.as_deref().and_then(homing_content::content::keepers::content_in).is_some()
}

fn kept_by(reference: &Reference) -> String {
    let held = reference.keepers.iter().filter(|k| k.holds_until.is_some()).count();
    let keepers = words::count(held, "keeper");
    let holders = if reference.own { keepers } else { "this agent".to_owned() };
    if has_content(reference) || (reference.own && held == 0) {
        holders
    } else {
        format!("{holders} (only the name)")
    }
}

async fn history(session: &Session, name: &str) -> Outcome {
    let history = session.client()?.reference_history(name).await?;
    warn_incomplete(&history.problems);
    let values = || history.versions.iter().map(|v| v.value.clone()).collect();
    let text = || {
        Table::of(&history.versions)
            .column("SEQUENCE", |v| v.sequence)
            .column("PUBLISHED", |v| v.published)
            .column("VALUE", |v| if v.withdrawn { "withdrawn" } else { &v.value })
            .list("STORED", |v| v.stored.map(yes_no))
            .optional(&["PUBLISHED"])
            .render()
    };
    let outcome = session.finish(&history, values, text);
    let earlier =
        history.versions.iter().rev().nth(1).filter(|v| !v.withdrawn && v.stored != Some(false));
    if let Some(version) = earlier.filter(|_| session.out.format.is_text()) {
        let (value, is_own) = (&version.value, history.name == name.trim());
        if is_own {
            session.out.advise(&format!("go back one version: {HOMING} publish {name} {value}"));
        } else if version.stored.is_some() {
            session.out.advise(&format!("get the version before: {HOMING} fetch {value}"));
        }
    }
    outcome
}

async fn export(session: &Session, reference: &str, to: Option<PathBuf>) -> Outcome {
    let record = session.client()?.export_reference(reference).await?;
    if let Some(path) = &to {
        let bytes = data_encoding::BASE64.decode(record.record.as_bytes());
        let bytes = bytes.map_err(|e| ApiError::new(Code::Internal, e.to_string()))?;
        write_new(path, &bytes, 0o666)?;
    }
    let text = || match &to {
        Some(path) => format!("{}\n", path.display()),
        None => fields(&[("IPNS name", record.ipns.clone()), ("record", record.record.clone())]),
    };
    session.finish(&record, || vec![record.record.clone()], text)
}
