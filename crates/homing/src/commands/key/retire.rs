//! `homing key retire`: ends an address for good.

use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::BASE64;
use homing_api::hint::shell_path;
use homing_api::keys::Retirement;
use homing_api::{ApiError, Code, HOMING};
use homing_os::clock;
use homing_types::{Address, Record, RootKey, UnverifiedRecord};

use super::root::{self, RootArgs};
use super::{files, history};
use crate::commands::{Outcome, prompt};
use crate::render::words;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    #[command(flatten)]
    root: RootArgs,
    /// Save the signed retirement instead of publishing it
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Publish a saved retirement, which needs no root
    #[arg(long, value_name = "FILE", conflicts_with_all = ["to", "root", "label", "passphrase_file", "age_identity"])]
    from: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(session: &Session, args: &RetireArgs) -> Outcome {
    if args.to.as_deref().is_some_and(files::is_stream) {
        return Err(ApiError::new(Code::Usage, "a retirement cannot go to standard output")
            .hint("name a file: --to retirement"));
    }

    let tombstone = match &args.from {
        Some(file) => read(file)?,
        None => {
            root_of(session, args).await?.retire(clock::wall()).map_err(history::wrong_clock)?
        }
    };
    let id = tombstone.node_id();
    if let Ok(predecessor) = history::predecessor(&session.home, id, []) {
        history::warn_if_new(args.root.label.as_ref(), &predecessor);
    }

    let (address, names) = (Address::of(&id), || vec![id.to_string()]);
    if let Some(file) = &args.to {
        files::create(file, tombstone.bytes())?;
        let file = shell_path(file);
        return session.finish(&Retirement::new(id, 0), names, || {
            format!(
                "saved the retirement of {address}; nobody has been told\n\
             Anyone with the file can end the address: homing key retire --from {file}\n"
            )
        });
    }

    // Any running agent can publish the retirement, so the question says whose address ends.
    let client = session.client()?;
    let info = client.info().await.map_err(|error| {
        error.hint(format!(
            "start any agent here ({HOMING} up), or save the retirement with --to FILE"
        ))
    })?;
    if !args.yes {
        let whose = if info.node_id == id { "this agent's" } else { "another agent's" };
        prompt::confirm(&format!("end {whose} address {address} for good?"))?;
    }

    let done = client.publish_retirement(&BASE64.encode(tombstone.bytes())).await?;
    history::note(&session.home, tombstone.certificate().expect("a retirement has a certificate"));
    let (mark, told) = (session.out.mark(true), words::count(done.told, "node"));
    session.finish(&done, names, || format!("{mark} {address} is retired; told {told}\n"))
}

/// An unprotected agent has its root at hand.
async fn root_of(session: &Session, args: &RetireArgs) -> Result<RootKey, ApiError> {
    // With an owner secret in the environment, a forgotten label must not retire this agent.
    if args.root.is_given()
        || std::env::var_os(homing_home::config::variables::OWNER_SECRET).is_some()
    {
        return args.root.load(super::home_owner(session));
    }
    super::own(session).await.ok().as_ref().and_then(RootKey::of).ok_or_else(root::missing)
}

fn read(file: &Path) -> Result<Record, ApiError> {
    let record = UnverifiedRecord::parse(&root::read_secret(file)?)
        .and_then(UnverifiedRecord::verify_signature);
    record.ok().filter(Record::is_retirement).ok_or_else(|| {
        ApiError::new(
            Code::SignatureInvalid,
            format!("{} is not a valid retirement", file.display()),
        )
        .hint(format!("sign one: {HOMING} key retire --root FILE --to agent.retired"))
    })
}
