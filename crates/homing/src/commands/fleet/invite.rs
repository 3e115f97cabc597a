//! `homing fleet invite`: prints a token on stdout and its limits on stderr.

use homing_api::documents::{InviteRequest, Invited};
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_fleet::startup;
use homing_types::PublicKey;
use homing_types::fleet::{Ledger, Token};
use serde::Serialize;

use super::args::InviteArgs;
use super::periods::terms;
use super::{Context, report};
use crate::commands::{OK, Outcome, join_flags, plan};
use crate::output;

/// The JSON result of a dry run.
#[derive(Serialize)]
struct Foreseen {
    #[serde(flatten)]
    plan: Plan,
    /// Empty, unless the invitation exists.
    token: String,
}

pub(super) async fn run(context: &Context<'_>, args: InviteArgs) -> Outcome {
    let counter = match &args.counter {
        Some(agent) => Some(counter_key(context, agent).await?),
        None => None,
    };
    let request = InviteRequest {
        fleet: context.fleet.clone(),
        tags: args.tag,
        lifetime_s: args.period.lifetime_s(),
        uses: args.uses,
        ephemeral: args.ephemeral,
        name: args.name,
        may_use: args.may_use,
        may_offer: args.may_offer,
        membership_lifetime_s: args.lifetime.map(|duration| duration.as_secs()),
        counter,
        relays: args.relay,
        peers: args.peer,
        window_s: args.period.window_s(),
        never_expires: args.period.never_expires(),
        label: args.label,
        apply: Apply::default(),
    };
    let invite = async |apply| {
        context.admin.invite_with_ledger(&InviteRequest { apply, ..request.clone() }).await
    };
    if args.plan.dry_run && context.session.out.format.is_json() {
        // The later steps of a set-up need the token for their own dry runs.
        let (Invited { plan, token, .. }, _) = invite(Apply::DRY_RUN).await?;
        output::protect("token");
        context.session.out.value(&Foreseen { plan: plan.unwrap_or_default(), token }, "");
        return Ok(OK);
    }
    let Some((invited, ledger)) = args.plan.carry_out(context.session, invite).await? else {
        return Ok(OK);
    };

    let invitation = &invited.invitation;
    output::protect("token");
    context.session.out.value(&invited, &invited.token);
    context.advise(&format!(
        "{} {:.10} to fleet {} {}.\nKeep the token secret. On each agent: homing up --join TOKEN",
        if invited.changed { "Invitation" } else { "unchanged: invitation" },
        invitation.id,
        invitation.fleet,
        terms(invitation, invited.lasting)
    ));
    for relay in &invited.added_relays {
        let (relay, fleet) = (relay.authority(), &invitation.fleet);
        context
            .advise(&format!("note: added relay {relay} to fleet {fleet}; all members may use it"));
    }
    plan::remark(context.session, invited.plan.as_ref());
    let token = startup::parse_token(&invited.token)?;
    let is_confirming_here = context.daemon.is_some() && context.has_own_keys;
    if let Some(note) =
        who_confirms(context, &ledger, &token, is_confirming_here).filter(|_| invited.lasting)
    {
        context.advise(&note);
    }
    if let Some(at) = join_flags::direct_addresses(&token) {
        let rule = at.firewall_rule("a host");
        context.advise(&format!("note: without a relay, agents join at {}; {rule}", at.list()));
        if let Some(note) = at.private_note("token", "fleet relay add public") {
            context.advise(&note);
        }
    }
    report::unheard(context);
    if token.relays.is_empty() && token.peers.is_empty() && token.hosts.is_empty() {
        output::inform(
            "warning: the token contains no relay or member to connect to. Start this agent before \
             inviting, or pass --relay or --peer.",
        );
    }
    Ok(OK)
}

/// Says who confirms the token's members, unless a relay does.
fn who_confirms(
    context: &Context<'_>,
    ledger: &Ledger,
    token: &Token,
    is_confirming_here: bool,
) -> Option<String> {
    if ledger.trusted_relays().next().is_some() {
        return None;
    }
    let able = ledger.delegates().filter(|(key, _)| ledger.may_admit(key, token.invitation()));
    let names: Vec<_> = able.map(|(_, name)| name.as_str()).collect();
    let rule = "members stay only if a running daemon with a key confirms them before then";
    if !names.is_empty() {
        return Some(format!("note: {rule}; these delegates can: {}", names.join(", ")));
    }
    let remedy = if context.admin.has_node(&[ledger.relays(), token.relays.clone()].concat()) {
        format!(". To let the relay do that: {HOMING} fleet relay trust")
    } else {
        String::new()
    };
    Some(if is_confirming_here {
        format!(
            "note: only this machine can confirm new members, so its daemon must run between their \
             join and that date{remedy}"
        )
    } else {
        format!("warning: {rule}, and none runs with this key{remedy}")
    })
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
