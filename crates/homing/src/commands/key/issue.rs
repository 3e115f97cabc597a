//! `homing key issue`: writes a working key, unless the file has the latest one. It needs no daemon and no network.

use std::path::Path;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, ValueEnum};
use homing_api::agent::HealthItem;
use homing_api::{ApiError, Code, HOMING};
use homing_home::identity_file::{self, IdentityFileError};
use homing_os::clock;
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{Generation, IdentityKey, NodeId, RootKey, identity};
use serde::Serialize;
use zeroize::Zeroizing;

use super::root::RootArgs;
use super::theft::{self, Exposure};
use super::{KeyFacts, files, history};
use crate::args::OutputTarget;
use crate::commands::{OK, Outcome};
use crate::output::Format;
use crate::session::{Session, api_error};

#[derive(Debug, Default, Args)]
pub(crate) struct IssueArgs {
    #[command(flatten)]
    root: RootArgs,
    /// Replace the key even if the file has the latest one
    #[arg(long)]
    renew: bool,
    /// Treat all earlier keys as stolen: void their grants and replace the derived keys
    #[arg(long)]
    stolen: bool,
    /// The epoch of an earlier theft that this machine does not know of
    #[arg(long, value_name = "NUMBER")]
    epoch: Option<u64>,
    /// Write the key to this file, or - for a pipe [default: this agent's key file]
    #[arg(id = "output", long, short = 'o', value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().map(OutputTarget::File))]
    output: Option<OutputTarget>,
}

#[derive(Serialize)]
struct Issue {
    #[serde(flatten)]
    key: KeyFacts,
    restart_needed: bool,
    exposed: Vec<Exposure>,
}

pub(super) async fn run(session: &Session, args: &IssueArgs) -> Outcome {
    let own_file = session.identity_file().await?;
    let path = match &args.output {
        Some(OutputTarget::File(path)) => path,
        _ => &own_file,
    };
    check_arguments(session, args, path)?;
    let known = identity_file::load(path).ok().map(|key| key.node_id());
    let root = args.root.load(known.or_else(|| super::home_owner(session)))?;
    if let Some(key) = latest_at(session, args, path, root.public().node_id()).await? {
        let restart_needed = super::needs_restart(session, &key, path).await;
        let facts = KeyFacts::of(&key, path, Some(false));
        let done = Issue { key: facts, restart_needed, exposed: Vec::new() };
        return session.finish(&done, || vec![key.node_id().to_string()], || {
            let (facts, restart) = (done.key.text(), super::restart_line(restart_needed));
            format!("unchanged: the file has a working key; to replace it, add --renew\n{facts}{restart}")
        });
    }
    write(session, args, path, &root).await
}

/// Returns the key at `path` if nothing speaks for another one, so that a set-up can run twice.
async fn latest_at(
    session: &Session,
    args: &IssueArgs,
    path: &Path,
    id: NodeId,
) -> Result<Option<IdentityKey>, ApiError> {
    if args.renew || args.stolen || files::is_stream(path) {
        return Ok(None);
    }
    // This fails for a key that others can read, which is replaced.
    let Ok(key) = identity_file::load(path) else { return Ok(None) };
    if key.node_id() != id || key.certificate().is_none() {
        return Ok(None);
    }

    // Only a running agent hears of a key that another machine has issued.
    let info = async { session.client()?.info().await }.await;
    let is_outdated =
        |item: &HealthItem| ["key_replaced", "key_epoch_missed"].contains(&&*item.code);
    let is_refused = info.is_ok_and(|it| it.node_id == id && it.health.iter().any(is_outdated))
        && !super::needs_restart(session, &key, path).await;

    let latest = history::predecessor(&session.home, id, [&key])?;
    let epoch = latest.epoch.max(Generation(args.epoch.unwrap_or_default()));
    let is_latest = key.generation() >= latest.generation && key.epoch() >= epoch;
    Ok((is_latest && !is_refused).then_some(key))
}

/// Issues a key from `root`, and writes it to `path`.
pub(super) async fn write(
    session: &Session,
    args: &IssueArgs,
    path: &Path,
    root: &RootKey,
) -> Outcome {
    let own_file = session.identity_file().await?;
    let id = root.public().node_id();
    let old = if files::is_stream(path) { None } else { replaceable(path, id)? };
    let is_own = path == own_file && !session.home.names_identity();
    if let Some(owner) = super::home_owner(session).filter(|owner| is_own && *owner != id) {
        return Err(foreign(session.home.dir(), owner, id));
    }

    // The new key must outrank every earlier one that is known here.
    let own = identity_file::load(&own_file).ok();
    let mut predecessor = history::predecessor(&session.home, id, old.iter().chain(&own))?;
    predecessor.epoch = predecessor.epoch.max(Generation(args.epoch.unwrap_or_default()));
    predecessor.stolen = args.stolen;
    history::warn_if_new(args.root.label.as_ref().filter(|_| args.stolen), &predecessor);
    let key = history::issue(&session.home, root, predecessor)?;

    let done = Issue {
        key: KeyFacts::of(&key, path, Some(true)),
        restart_needed: super::needs_restart(session, &key, path).await,
        exposed: if args.stolen { theft::exposures(session, &key) } else { Vec::new() },
    };

    let json = Zeroizing::new(identity::to_json(&key));
    if files::is_stream(path) {
        return files::pipe(&json, &text(session, &done)).map(|()| OK);
    }
    match old {
        Some(_) => files::replace_key(path, &key)?,
        None => files::create(path, json.as_bytes())?,
    }
    session.finish(&done, || vec![id.to_string()], || text(session, &done))
}

fn check_arguments(session: &Session, args: &IssueArgs, path: &Path) -> Result<(), ApiError> {
    if Format::from_str(&path.to_string_lossy(), false).is_ok() {
        return Err(ApiError::new(Code::Usage, "here, --output takes a file instead of a format")
            .hint(format!("use --json, or write the file as ./{}", path.display())));
    }
    if args.epoch > Some(clock::wall().after(CLOCK_SKEW_MAX).0) {
        return Err(ApiError::new(Code::Usage, "the epoch is in the future")
            .hint("copy it from `homing status` on the agent, and check this machine's clock"));
    }
    if files::is_stream(path) { files::expect_pipe(session) } else { Ok(()) }
}

/// Returns the working key of `id` at `path`, and fails if anything else is there.
pub(super) fn replaceable(path: &Path, id: NodeId) -> Result<Option<IdentityKey>, ApiError> {
    let loaded = match identity_file::load(path) {
        // A key that others could read is the one that most needs replacing.
        Err(IdentityFileError::Permissions { .. }) => identity_file::load_for_import(path),
        loaded => loaded,
    };
    match loaded {
        Err(IdentityFileError::Missing { .. }) => Ok(None),
        Err(error) => {
            Err(api_error(error)
                .hint("it is not overwritten; move it away, or choose another file"))
        }
        Ok(key) if key.node_id() != id => Err(foreign(path, key.node_id(), id)),
        Ok(key) if key.certificate().is_some() => Ok(Some(key)),
        Ok(_) => Err(ApiError::new(
            Code::AlreadyExists,
            format!("{} holds the root itself", path.display()),
        )
        .why("a root is only replaced after its backup has been read back")
        .hint(format!(
            "{HOMING} key protect root.age; if this file was stolen, \
             end the address: {HOMING} key retire"
        ))),
    }
}

fn foreign(place: &Path, owner: NodeId, id: NodeId) -> ApiError {
    ApiError::new(Code::AlreadyExists, format!("{} belongs to another identity", place.display()))
        .why(format!("that is {}, but the root is that of {}", owner.fmt_short(), id.fmt_short()))
        .hint("check the root and the label; to write a key for another agent, use --output FILE")
}

fn text(session: &Session, done: &Issue) -> String {
    format!(
        "{} new working key; peers accept any old one until an agent starts with this one\n{}{}{}",
        session.out.mark(true),
        done.key.text(),
        super::restart_line(done.restart_needed),
        theft::text(&done.exposed)
    )
}
