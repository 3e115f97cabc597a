//! `homing fleet`: creates, joins and administers fleets.
//!
//! Commands sign in this process. They hear from the fleet and publish to it through its relays, and
//! through the daemon if that is running.

mod args;
mod assignments;
mod changes;
mod history;
mod invite;
mod issuers;
mod join;
pub(super) mod members;
pub(super) mod offer;
mod overview;
pub(super) mod own_name;
mod periods;
mod policy;
mod relays;
mod removals;
mod report;

use std::path::Path;

use homing_api::documents::RevokeInvitation;
use homing_api::{ApiError, Apply, Client, Code};
use homing_fleet::{Admin, Daemon, Keyring, expect_fleet, startup};
use homing_os::text_file;

pub(crate) use args::FleetArgs;
use args::FleetCommand;

use super::join_flags::JoinFlags;
use super::key::elsewhere::Elsewhere;
use super::{Outcome, config, launch};
use crate::session::{Session, api_error};

/// The state that all fleet commands share.
struct Context<'a> {
    session: &'a Session,
    /// The client, if the daemon is running.
    daemon: Option<&'a Client>,
    admin: Admin<'a>,
    /// Whether `admin` uses the key directory of the home, as the daemon does.
    has_own_keys: bool,
    /// The fleet that the user selected.
    fleet: Option<String>,
}

pub(crate) async fn run(session: &Session, args: FleetArgs) -> Outcome {
    let has_own_keys = args.keys.is_none();
    let keyring = args.keys.clone().map_or_else(|| Keyring::of(&session.home), Keyring::at);
    let daemon = launch::running(session).await?.and(Some(session.client()?));
    // A damaged configuration must not keep anyone from removing a member.
    let relays = config::resolved(session, &Vec::new()).map(|config| config.relays);

    let is_offline = args.offline;
    if is_offline && args.command.needs_network() {
        return Err(
            ApiError::new(Code::Usage, "this command cannot work offline").hint("omit --offline")
        );
    }
    let daemon = daemon.filter(|_| !is_offline);

    let mut admin = Admin::new(keyring, daemon.map(|client| client as &dyn Daemon));
    if let Some(public) = super::public::servers(session, daemon).await {
        admin = admin.with_public_relays(public.relays);
    }
    if daemon.is_none() {
        let own = homing_home::identity_file::load(&session.home.identity()).ok();
        admin = admin.with_relays(relays.unwrap_or_default());
        admin = admin.with_own_agent(own.map(|key| key.node_id()));
    }
    if !is_offline {
        admin = admin.online();
    }

    let mut context = Context { session, daemon, admin, has_own_keys, fleet: args.fleet };
    context.fleet = context.selected(args.command.fleet()).await?;
    let outcome = dispatch(&context, args.command).await;

    // A command that fails may still have created or replaced a key.
    if let Some(Err(error)) = args.keys.map(|dir| Elsewhere::remember(&session.home, &dir)) {
        context
            .advise(&format!("warning: a backup has this key only if it gets --keys too: {error}"));
    }
    outcome
}

async fn dispatch(context: &Context<'_>, command: FleetCommand) -> Outcome {
    let (session, daemon) = (context.session, context.daemon);
    match command {
        FleetCommand::Create(args) => changes::create(context, args).await,
        FleetCommand::Invite(args) => invite::run(context, *args).await,
        FleetCommand::TrustIssuer(args) => issuers::trust(context, *args).await,
        FleetCommand::Issuers(_) => issuers::list(context).await,
        FleetCommand::Extend { invitation, period, plan } => {
            periods::extend(context, invitation, &period, &plan).await
        }
        FleetCommand::Close { invitation, plan } => {
            periods::close(context, invitation, &plan).await
        }
        FleetCommand::Join { token, ephemeral, offer, plan } => {
            join::run(context, JoinFlags::new(token, ephemeral, offer), &plan).await
        }
        FleetCommand::Offer { services, plan } => offer::run(context, services, &plan).await,
        FleetCommand::Leave { plan, .. } => join::leave(context, &plan).await,
        FleetCommand::List => overview::list(context).await,
        FleetCommand::Show(_) => overview::show(context).await,
        FleetCommand::Log(_) => history::log(context).await,
        FleetCommand::Members { tag, watch: false, .. }
            if daemon.is_some() || context.has_key().await =>
        {
            members::list(context, &tag).await
        }
        FleetCommand::Members { tag, watch, .. } => {
            members::run(session, context.fleet.as_deref(), &tag, watch).await
        }
        FleetCommand::Policy(command) => policy::run(context, command).await,
        FleetCommand::Relay(command) => relays::run(context, command).await,
        FleetCommand::Rename { agent, name, plan } => {
            assignments::rename(context, agent, &name, &plan).await
        }
        FleetCommand::Retag { agent, tags, plan, .. } => {
            assignments::retag(context, agent, tags, &plan).await
        }
        FleetCommand::Remove { away: Some(away), plan, .. } => {
            removals::remove_absent(context, away, &plan).await
        }
        FleetCommand::Remove { agents, keep_invitation, plan, .. } => {
            removals::remove(context, &agents, keep_invitation, &plan).await
        }
        FleetCommand::Readmit { agent, plan } => removals::readmit(context, agent, &plan).await,
        FleetCommand::Revoke { invitation, keep_members, stolen, plan } => {
            let (fleet, invitation) = (context.fleet.clone(), invitation_argument(invitation));
            let apply = Apply::default();
            let request = RevokeInvitation { fleet, invitation, stolen, keep_members, apply };
            removals::revoke(context, &request, &plan).await
        }
        FleetCommand::Delegate(args) => changes::delegate(context, args).await,
        FleetCommand::Rotate { plan, .. } => removals::rotate(context, &plan).await,
        FleetCommand::Compact { forget_before, plan, .. } => {
            removals::compact(context, forget_before, &plan).await
        }
        FleetCommand::Export(_) => changes::export(context).await,
        FleetCommand::Import { file, sign_again, plan } => {
            changes::import(context, &file, sign_again, &plan).await
        }
    }
}

impl Context<'_> {
    /// Returns the fleet that `argument` or `--fleet` selects, and fails if they disagree.
    async fn selected(&self, argument: Option<String>) -> Result<Option<String>, ApiError> {
        let Some((name, flag)) = argument.as_deref().zip(self.fleet.as_deref()) else {
            return Ok(argument.or_else(|| self.fleet.clone()));
        };
        expect_fleet(&self.admin.ledger(Some(name)).await?, Some(flag))?;
        Ok(argument)
    }

    /// Returns whether the keyring has a key for the selected fleet.
    async fn has_key(&self) -> bool {
        self.admin.require_key(self.fleet.as_deref()).await.is_ok()
    }

    /// Prints advice to stderr, except in JSON mode.
    fn advise(&self, text: &str) {
        self.session.out.advise(text);
    }
}

/// Replaces the name of a token file, or `-`, with the token.
fn invitation_argument(text: String) -> String {
    if text != "-" && !Path::new(&text).is_file() {
        return text;
    }
    // If the file holds no token, the argument may be a delegate of the same name.
    startup::read_token(&text).map_or(text, |token| token.to_string())
}

/// Reads a text file, or standard input for `-`.
fn read_input(path: &Path, bytes_max: u64) -> Result<String, ApiError> {
    let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
    text_file::read(path, bytes_max).map_err(api_error)
}
