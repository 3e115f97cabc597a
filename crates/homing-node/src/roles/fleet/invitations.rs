//! Creates and revokes invitations.

use std::time::Duration;

use homing_api::agent::Info;
use homing_api::fleets::{FleetChange, InviteRequest, Invited, RevokeInvitation};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_base::fleet::limits::TOKEN_PEERS_MAX;
use homing_base::fleet::{Body, Invitation, Ledger, Token, UseLimit};
use homing_base::limits::RELAYS_MAX;
use homing_base::{Name, PublicKey, Ticket};

use super::admin::{Admin, expect_fleet, is_prefix, only};
use super::startup::parse_token;
use super::view;
use crate::handles::problem::fleet as problem;
use crate::primitives::clock;
use crate::primitives::spelling;
use crate::resources::identity_file;

/// The lifetime of an invitation unless another is requested.
const LIFETIME_DEFAULT_S: u64 = 30 * 86_400;
const LIFETIME_MAX_S: u64 = 3_650 * 86_400;

impl Admin<'_> {
    /// Signs an invitation and returns its token, which is not stored anywhere.
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        let agent = match self.daemon {
            Some(daemon) => Some(daemon.describe().await?),
            None => None,
        };
        let secret = identity_file::generate();
        let invitation = invitation(request, secret.public(), agent.as_ref())?;
        let (mut relays, mut tickets) = (request.relays.clone(), request.peers.clone());
        if let Some(agent) = agent.filter(|_| relays.is_empty()) {
            relays = agent.relays.into_iter().map(|link| link.relay).take(RELAYS_MAX).collect();
            // With a relay, members need not know or stay connected to this agent.
            tickets.extend(agent.ticket.filter(|_| relays.is_empty() && request.peers.is_empty()));
        }
        if relays.len() > RELAYS_MAX || tickets.len() > TOKEN_PEERS_MAX {
            let message =
                format!("a token holds at most {RELAYS_MAX} relays and {TOKEN_PEERS_MAX} peers");
            return Err(ApiError::new(Code::Usage, message));
        }
        let peers = tickets.iter().map(|text| ticket(text)).collect::<Result<Vec<_>, _>>()?;
        let described = view::invitation(&ledger, &invitation);
        self.keyring.sign(&mut ledger, |_| Body::Invitation(invitation))?;
        let invalid = |error| problem::of_signing(ledger.name(), &error);
        let mut token = Token::new(&ledger, secret).map_err(invalid)?;
        (token.relays, token.peers) = (relays, peers);
        let token = token.to_string();
        self.publish(&ledger).await?;
        Ok(Invited { schema: Schema::new(), token, invitation: described })
    }

    /// Revokes an invitation or a delegate key, with every membership that depends on it.
    pub async fn revoke(&self, request: &RevokeInvitation) -> Result<FleetChange, ApiError> {
        let (mut ledger, target) = if request.invitation.contains(Token::PREFIX) {
            let token = parse_token(&request.invitation)?;
            expect_fleet(token.ledger(), request.fleet.as_deref())?;
            let ledger = self.ledger(Some(&token.ledger().id().to_string())).await?;
            (ledger, Target::Invitation(token.invitation().key))
        } else {
            let ledger = self.ledger(request.fleet.as_deref()).await?;
            let target = Target::find(&ledger, &request.invitation.trim().to_ascii_lowercase())?;
            (ledger, target)
        };
        let affected: Vec<String> = match target {
            Target::Invitation(key) => vec![key.to_string()],
            Target::Delegate(key) => (ledger.invitations())
                .filter(|(notice, _)| notice.signer() == key)
                .map(|(_, invitation)| invitation.key.to_string())
                .collect(),
        };
        let mut members = self.members(&ledger).await?;
        members
            .retain(|m| m.membership.invitation.as_ref().is_some_and(|id| affected.contains(id)));
        let changed = !matches!(target, Target::Invitation(key) if ledger.is_revoked(&key));
        if changed {
            self.keyring.sign(&mut ledger, |ledger| match target {
                Target::Invitation(invitation) => Body::Revocation { invitation },
                Target::Delegate(key) => ledger.dismissal(key),
            })?;
        }
        let removed = members.iter().map(|member| member.node_id).collect();
        Ok(FleetChange { changed, removed, ..self.publish(&ledger).await? })
    }
}

/// A key that can be revoked.
#[derive(Clone, Copy)]
enum Target {
    Invitation(PublicKey),
    Delegate(PublicKey),
}

impl Target {
    fn find(ledger: &Ledger, text: &str) -> Result<Self, ApiError> {
        let matches = |key: &PublicKey| is_prefix(text, &key.to_string());
        let invitations = ledger.invitations().map(|(_, i)| i.key).filter(matches);
        let delegates = ledger.delegates().filter(|(k, name)| matches(k) || name.as_str() == text);
        let all = invitations.map(Self::Invitation).chain(delegates.map(|d| Self::Delegate(*d.0)));
        // A full ID may belong to an invitation that was signed elsewhere and is not known yet.
        only(all).or_else(|| text.parse().ok().map(Self::Invitation)).ok_or_else(|| {
            let fleet = ledger.name();
            ApiError::new(
                Code::NotFound,
                format!("fleet {fleet} has no invitation or delegate {text:.64}"),
            )
            .hint(format!(
                "{HOMING} fleet show {fleet}; to remove one member: {HOMING} fleet remove AGENT"
            ))
        })
    }
}

fn invitation(
    request: &InviteRequest,
    key: PublicKey,
    agent: Option<&Info>,
) -> Result<Invitation, ApiError> {
    let lifetime_s = request.lifetime_s.unwrap_or(LIFETIME_DEFAULT_S);
    if !(1..=LIFETIME_MAX_S).contains(&lifetime_s) {
        return Err(ApiError::new(Code::Usage, "an invitation must last between 1s and 3650d"));
    }
    if request.counter.is_some() && request.uses.is_none() {
        return Err(ApiError::new(Code::Usage, "counter requires uses")
            .hint("set uses to the number of agents that may join, or omit counter"));
    }
    let mut invitation = Invitation::new(key, clock::wall().after(Duration::from_secs(lifetime_s)));
    invitation.tags = request.tags.iter().map(|text| tag(text)).collect::<Result<_, _>>()?;
    invitation.tags.sort();
    invitation.tags.dedup();
    invitation.uses = request.may_use.clone();
    invitation.offers = request.may_offer.clone();
    invitation.ephemeral = request.ephemeral.then_some(true);
    invitation.names = request.name.as_deref().map(str::parse).transpose().map_err(|error| {
        ApiError::new(Code::Usage, format!("the name pattern is invalid: {error}"))
            .hint("use a name such as db-1, or a prefix such as 'db-*'")
    })?;
    if let Some(count) = request.uses {
        let counter = request.counter.or(agent.map(|agent| agent.public_key)).ok_or_else(|| {
            ApiError::new(Code::DaemonNotRunning, "a use limit requires an agent to count the uses")
                .hint(format!(
                    "pass a member's public key to --counter, or start this agent: {HOMING} up"
                ))
        })?;
        invitation.limit = Some(UseLimit { count, counter });
        // The counter also signs renewals, and members should outlive it.
        invitation.lifetime_ms = invitation.lifetime_ms.max(lifetime_s * 1_000);
    }
    if let Some(seconds) = request.membership_lifetime_s {
        invitation.lifetime_ms = seconds.saturating_mul(1_000);
    }
    Ok(invitation)
}

/// Parses a tag, with or without the `tag:` prefix that policies use.
pub(super) fn tag(text: &str) -> Result<Name, ApiError> {
    spelling::name(text.strip_prefix("tag:").unwrap_or(text))
        .map_err(|why| ApiError::new(Code::Usage, format!("{text:?} is not a valid tag")).why(why))
}

fn ticket(text: &str) -> Result<Ticket, ApiError> {
    text.parse().map_err(|error| {
        ApiError::new(Code::Usage, format!("the peer is not a valid ticket: {error}"))
            .hint("on a member: homing info --ticket")
    })
}
