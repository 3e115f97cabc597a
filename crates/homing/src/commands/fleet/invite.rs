//! `homing fleet invite`: prints a token on stdout and its limits on stderr.

use std::fs::{File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use homing_api::fleets::InviteRequest;
use homing_api::{ApiError, Code};
use homing_base::PublicKey;
use homing_node::fleet::startup;

use super::Context;
use super::args::InviteArgs;
use crate::commands::{OK, Outcome, config};
use crate::output;

pub(super) async fn run(context: &Context<'_>, args: InviteArgs) -> Outcome {
    let relays = match context.daemon {
        None if args.relay.is_empty() => config::resolved(context.session, &Vec::new())?.relays,
        _ => args.relay,
    };
    let counter = match &args.counter {
        Some(agent) => Some(counter_key(context, agent).await?),
        None => None,
    };
    let request = InviteRequest {
        fleet: context.fleet.clone(),
        tags: args.tag,
        lifetime_s: args.expires.map(|duration| duration.as_secs()),
        uses: args.uses,
        ephemeral: args.ephemeral,
        name: args.name,
        may_use: args.may_use,
        may_offer: args.may_offer,
        membership_lifetime_s: args.lifetime.map(|duration| duration.as_secs()),
        counter,
        relays,
        peers: args.peer,
    };
    let invited = context.admin.invite(&request).await?;
    protect_output();
    context.session.out.value(&invited, &invited.token);
    let invitation = &invited.invitation;
    context.advise(&format!(
        "Invitation {:.10} to fleet {} and its memberships end at {}.\nKeep the token secret. On \
         each agent: homing up --hostname NAME --join TOKEN",
        invitation.id, invitation.fleet, invitation.expires
    ));
    let token = startup::parse_token(&invited.token)?;
    if token.relays.is_empty() && token.peers.is_empty() {
        output::inform(
            "warning: the token contains no relay or member to connect to. Start this agent before \
             inviting, or pass --relay or --peer.",
        );
    }
    Ok(OK)
}

/// Keeps other users from reading the token when standard output is a file.
///
/// A file that already has content is probably a log, so its mode is left alone.
fn protect_output() {
    let Ok(file) = std::io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    let Ok(found) = file.metadata() else { return };
    if !found.is_file() || found.mode() & 0o004 == 0 {
        return;
    }
    if found.len() == 0 && file.set_permissions(Permissions::from_mode(0o600)).is_ok() {
        output::inform("note: the token's file is readable only by its owner (mode 0600)");
    } else {
        output::inform(
            "warning: every user can read the token's file; to fix that: chmod 600 FILE",
        );
    }
}

/// Looks up the counter's public key. Without a daemon, `agent` must be that key.
async fn counter_key(context: &Context<'_>, agent: &str) -> Result<PublicKey, ApiError> {
    let key = agent.parse::<PublicKey>();
    let Some(client) = context.daemon else {
        return key.map_err(|_| {
            ApiError::new(Code::Usage, "without a daemon, --counter must be a public key")
                .hint("on that member: homing key show")
        });
    };
    let resolve = async |what: &str| client.resolve(what, context.session.answer_timeout()).await;
    // Public keys and node IDs look alike.
    match (resolve(agent).await, key) {
        (Err(_), Ok(key)) => resolve(&key.node_id().to_string()).await,
        (resolved, _) => resolved,
    }
    .map(|resolved| resolved.public_key)
}
