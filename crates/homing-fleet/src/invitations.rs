//! Extends and closes invitations, and finds the one that a user names.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleet_admin::{CloseInvitation, ExtendInvitation, ExtendedInvitation};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING, Plan, Schema};
use homing_os::{boxed, spelling};
use homing_types::fleet::limits::NEVER;
use homing_types::fleet::{Body, Invitation, Ledger, NamePattern, Notice, Token, short_key};
use homing_types::{Name, NodeId, PublicKey, RelayRef, Wall};

use crate::admin::{Admin, expect_fleet, is_prefix, only};
use crate::relays::for_token;
use crate::routes::token_stand_ins;
use crate::startup::parse_token;
use crate::{clock, view};

/// The join window of an invitation unless another period is requested.
const WINDOW_DEFAULT_S: u64 = 30 * 86_400;
pub(crate) const LIFETIME_MAX_S: u64 = 3_650 * 86_400;

/// The invitation or delegate that a user has named, with the state of its fleet.
pub(crate) struct Named {
    pub(crate) ledger: Ledger,
    pub(crate) roster: FleetMembers,
    pub(crate) key: PublicKey,
    token: Option<Token>,
    /// The invitation as one of its members has it, if the ledger does not.
    used: Option<Notice>,
}

/// How long an invitation admits agents.
pub(crate) struct Period {
    pub expires: Wall,
    /// The time until then, but at most [`LIFETIME_MAX_S`].
    pub seconds: u64,
    /// Whether its members stay afterwards.
    pub lasting: bool,
}

impl Admin<'_> {
    /// Lists the addresses of the members that stand in for a token's relays, if an agent runs here.
    pub(crate) async fn stand_ins_for(
        &self,
        ledger: &Ledger,
        relays: &[RelayRef],
    ) -> Result<Vec<SocketAddr>, ApiError> {
        match self.daemon {
            Some(daemon) if self.has_node(relays) => {
                Ok(token_stand_ins(ledger.name(), &daemon.status(None).await?))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Writes a token whose invitation has just been published. A relay that has missed that may not
    /// know the fleet, and then learns its policy and delegates from the first member's token.
    pub(crate) fn text_of(&self, mut token: Token) -> String {
        let mut desks = self.desks(token.ledger().id());
        desks.retain(|desk| desk.ledger.contains(token.notice().id()));
        let is_informed = |relay| desks.iter().any(|desk| desk.relay.is_same_relay(relay));
        if !token.relays.is_empty() && token.relays.iter().all(is_informed) {
            token.shorten();
        }
        token.to_string()
    }

    /// Makes an invitation last longer, or its members stay. It never shortens one.
    #[boxed]
    pub async fn extend(&self, request: &ExtendInvitation) -> Result<ExtendedInvitation, ApiError> {
        let ExtendInvitation { lifetime_s, window_s, never_expires, .. } = *request;
        if lifetime_s.or(window_s).is_none() && !never_expires {
            return Err(ApiError::new(Code::Usage, "an extension needs a period")
                .hint("set window_s, lifetime_s or never_expires"));
        }
        let period = Period::new(lifetime_s, window_s, never_expires)?;
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let (notice, mut invitation) = named.invitation()?;
        let mut ledger = named.ledger;
        // Nothing tells such a token from one that a thief of the earlier key has made.
        if !ledger.is_authorized(&notice) {
            let message = format!("invitation {} cannot be extended", short_key(&invitation.key));
            return Err(ApiError::new(Code::InvitationInvalid, message)
                .why("its signer's key was revoked, or replaced after the invitation had ended")
                .hint(format!("create a new one: {HOMING} fleet invite {}", ledger.name())));
        }

        let id = short_key(&invitation.key);
        let mut plan = Plan::on(&notice.bytes());
        if period.expires > invitation.expires || (period.lasting && !invitation.is_lasting()) {
            plan.change(format!(
                "extend invitation {id} until {}",
                period.expires.max(invitation.expires)
            ));
            // Compaction drops a closure once its invitation has ended.
            if ledger.invitation(&invitation.key).is_none() && !ledger.is_closed(&invitation.key) {
                plan.notes.push(format!(
                    "the fleet no longer listed invitation {id}; if it was closed, it is open again"
                ));
            }
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(ExtendedInvitation {
                schema: Schema::new(),
                invitation: view::invitation(&ledger, &invitation),
                lasting: invitation.is_lasting(),
                token: None,
                change: self.planned(plan, &ledger),
            });
        }

        if plan.changed {
            let extended = self.keyring.edit(&mut ledger, |signer| {
                signer.extend(&notice, period.expires, period.lasting)
            })?;
            invitation = extended.invitation().expect("a copy is an invitation").clone();
        }
        let stand_ins = self.stand_ins_for(&ledger, &ledger.relays()).await?;
        let refresh = |old: Token| {
            // An unchanged invitation may be missing from the ledger.
            let Ok(mut new) = Token::new(&ledger, old.secret().clone()) else { return old };
            let listed = for_token(&ledger, &new.invitation().key);
            new.relays = if listed.is_empty() { old.relays } else { listed };
            new.peers = old.peers;
            new.hosts = old.hosts;
            new.stand_ins = if stand_ins.is_empty() { old.stand_ins } else { stand_ins };
            new
        };
        let change = self.applied(plan, self.publish(&ledger).await?);
        Ok(ExtendedInvitation {
            schema: Schema::new(),
            invitation: view::invitation(&ledger, &invitation),
            lasting: invitation.is_lasting(),
            token: named.token.map(|old| self.text_of(refresh(old))),
            change,
        })
    }

    /// Closes an invitation to new members for good. The members that it has stay.
    #[boxed]
    pub async fn close(&self, request: &CloseInvitation) -> Result<FleetChange, ApiError> {
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let (notice, _) = named.invitation()?;
        let Named { mut ledger, roster, key, .. } = named;

        let mut plan = Plan::on(&notice.bytes());
        let mut bodies = Vec::new();
        if !ledger.is_closed(&key) {
            bodies = self.plan_closure(&mut plan, &ledger, &notice, &roster)?;
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }
        self.keyring.edit(&mut ledger, |signer| signer.sign_all(bodies))?;
        Ok(self.applied(plan, self.publish(&ledger).await?))
    }

    /// Adds the closure of an invitation to a plan, and returns what to sign. A closure lists the
    /// members that stay, so it fails unless all are known.
    pub(crate) fn plan_closure(
        &self,
        plan: &mut Plan,
        ledger: &Ledger,
        notice: &Notice,
        roster: &FleetMembers,
    ) -> Result<Vec<Body>, ApiError> {
        if !roster.complete {
            return Err(self.members_unknown(ledger));
        }
        self.require_complete(ledger.name())?;
        let id = notice.invitation().map_or_default(|invitation| short_key(&invitation.key));
        plan.change(format!("close invitation {id}; its members stay"));
        plan.losses.push(format!("whoever has the token of {id}: joining the fleet"));
        Ok(closure(notice, roster, &[]))
    }

    /// Finds an invitation by its token, its label or a prefix of its ID, or a delegate by its name or key.
    pub(crate) async fn named(&self, fleet: Option<&str>, text: &str) -> Result<Named, ApiError> {
        let token = text.contains(Token::PREFIX).then(|| parse_token(text)).transpose()?;
        token.iter().try_for_each(|token| expect_fleet(token.ledger(), fleet))?;
        let id = token.as_ref().map(|token| token.ledger().id().to_string());
        let mut ledger = self.ledger(id.as_deref().or(fleet)).await?;
        self.hear(&mut ledger).await?;
        let roster = self.roster(&ledger).await?;
        let key = match &token {
            Some(token) => token.invitation().key,
            None => find(&ledger, &roster, &text.trim().to_ascii_lowercase())?,
        };
        let mut used = None;
        if ledger.invitation(&key).is_none() && members_of(&roster, &key).next().is_some() {
            let entries = self.signed_roster(&ledger).await?.unwrap_or_default();
            let mut memberships = entries.into_iter().map(|entry| entry.membership);
            let found = memberships.find(|it| it.invitation().key == key && !it.is_confirmed());
            used = found.map(|membership| membership.notice().clone());
        }
        Ok(Named { ledger, roster, key, token, used })
    }
}

impl Named {
    /// Returns the latest version of the invitation, unless it was revoked or is not known.
    fn invitation(&self) -> Result<(Notice, Invitation), ApiError> {
        let (fleet, id) = (self.ledger.name(), short_key(&self.key));
        if self.ledger.is_revoked(&self.key) {
            return Err(ApiError::new(
                Code::InvitationInvalid,
                format!("invitation {id} was revoked"),
            )
            .hint(format!("create a new one: {HOMING} fleet invite {fleet}")));
        }
        // The ledger forgets an invitation some time after its end, but its members repeat it.
        let known = self.token.as_ref().map(Token::notice).or(self.used.as_ref());
        let notice = self.ledger.invitation(&self.key).or(known);
        notice.and_then(|n| Some((n.clone(), n.invitation()?.clone()))).ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("fleet {fleet} does not list invitation {id}"))
                .why("it was signed elsewhere, has been dropped by compaction, or is a delegate")
                .hint("pass the invitation's token instead of its ID")
        })
    }
}

fn find(ledger: &Ledger, roster: &FleetMembers, text: &str) -> Result<PublicKey, ApiError> {
    let used = roster.members.iter().filter_map(|m| m.membership.invitation.as_ref()?.parse().ok());
    let keys = (ledger.invitations().map(|(_, invitation)| invitation.key))
        .chain(used)
        .chain(ledger.delegates().map(|(key, _)| *key));
    let by_name = ledger.delegates().filter(|(_, name)| name.as_str() == text).map(|(key, _)| *key);
    let all: BTreeSet<_> =
        keys.filter(|key| is_prefix(text, &key.to_string())).chain(by_name).collect();

    // A label stands for the latest invitation that has it.
    if all.is_empty()
        && let Some((_, latest)) = labelled(ledger, text).max_by_key(|(notice, _)| notice.issued())
    {
        return Ok(latest.key);
    }

    // A full ID may belong to an invitation that was signed elsewhere and is not known yet.
    only(all.into_iter()).or_else(|| text.parse().ok()).ok_or_else(|| {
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

/// Lists the invitations that have a label, whether or not they are still open.
pub(crate) fn labelled<'l>(
    ledger: &'l Ledger,
    label: &'l str,
) -> impl Iterator<Item = (&'l Notice, &'l Invitation)> {
    let has_it =
        move |it: &Invitation| it.label.as_ref().is_some_and(|it| it.name.as_str() == label);
    ledger.invitations().filter(move |(_, invitation)| has_it(invitation))
}

/// Lists the members that joined with an invitation.
pub(crate) fn members_of<'r>(
    roster: &'r FleetMembers,
    invitation: &PublicKey,
) -> impl Iterator<Item = &'r FleetMember> + use<'r> {
    let id = Some(invitation.to_string());
    roster.members.iter().filter(move |member| member.membership.invitation == id)
}

/// Prepares the notices that close an invitation and keep its members, except the `leaving` ones.
pub(crate) fn closure(notice: &Notice, roster: &FleetMembers, leaving: &[NodeId]) -> Vec<Body> {
    let members = notice.invitation().into_iter().flat_map(|it| members_of(roster, &it.key));
    // A confirmed member is listed too, because it uses its token again when it has lost its store.
    let staying = members.filter(|member| !leaving.contains(&member.node_id));
    Ledger::closure(notice, staying.map(|member| member.node_id))
}

impl Period {
    pub(crate) fn new(
        lifetime_s: Option<u64>,
        window_s: Option<u64>,
        never: bool,
    ) -> Result<Self, ApiError> {
        let (seconds, lasting) = match (lifetime_s, window_s, never) {
            (None, window_s, false) => (window_s.unwrap_or(WINDOW_DEFAULT_S), true),
            (Some(seconds), None, false) => (seconds, false),
            (None, None, true) => {
                return Ok(Self { expires: NEVER, seconds: LIFETIME_MAX_S, lasting: false });
            }
            _ => {
                return Err(ApiError::new(Code::Usage, "an invitation has only one period")
                    .hint("set only one of window_s, lifetime_s and never_expires"));
            }
        };
        if !(1..=LIFETIME_MAX_S).contains(&seconds) {
            return Err(ApiError::new(Code::Usage, "an invitation must last between 1s and 3650d")
                .hint("for one without an end: --expires never (in the API: never_expires)"));
        }
        Ok(Self { expires: clock::wall().after(Duration::from_secs(seconds)), seconds, lasting })
    }
}

pub(crate) fn name_pattern(text: &str) -> Result<NamePattern, ApiError> {
    text.parse().map_err(|error| {
        ApiError::new(Code::Usage, format!("the name pattern is invalid: {error}"))
            .hint("use a name such as db-1, or a prefix such as 'db-*'")
    })
}

/// Parses tags, and sorts them without repeats.
pub(crate) fn tags(texts: &[String]) -> Result<Vec<Name>, ApiError> {
    let tags: BTreeSet<_> = texts.iter().map(|text| tag(text)).collect::<Result<_, _>>()?;
    Ok(tags.into_iter().collect())
}

/// Describes tags as `tag:web, tag:db` or `no tags`.
pub(crate) fn describe_tags(tags: &[Name]) -> String {
    if tags.is_empty() {
        return "no tags".to_owned();
    }
    tags.iter().map(|tag| format!("tag:{tag}")).collect::<Vec<_>>().join(", ")
}

/// Parses a tag, with or without the `tag:` prefix that policies use.
pub(crate) fn tag(text: &str) -> Result<Name, ApiError> {
    spelling::name(text.trim_prefix("tag:"))
        .map_err(|why| ApiError::new(Code::Usage, format!("{text:?} is not a valid tag")).why(why))
}

/// Returns whether new agents may still be able to join with an invitation.
pub(crate) fn admits(ledger: &Ledger, key: &PublicKey) -> bool {
    let invitation = ledger.invitation(key).and_then(|notice| notice.invitation());
    !ledger.is_revoked(key)
        && !ledger.is_closed(key)
        && invitation.is_none_or(|invitation| invitation.expires > clock::wall())
}
