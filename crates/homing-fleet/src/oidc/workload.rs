//! The workload's end: exchanges an OIDC token for a personal token of the fleet.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_api::{ApiError, Code};
use homing_control::problem::fleet as problem;
use homing_core::io::FleetView;
use homing_home::identity_file;
use homing_os::{boxed, clock};
use homing_types::fleet::{FleetError, Ledger, Notice, Token, short_key};
use homing_types::{IdentityKey, Name, PublicKey, RelayRef};
use minicbor::bytes::ByteVec;
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::application::Application;
use super::limits::{DECISION_TIMEOUT, RELAY_TIMEOUT, RETRY, SHORT_WAIT, SIGNERS_MAX};
use super::wire::{Candidate, Channel, Decision, Reply, Request};
use crate::announcements;
use crate::relays::for_token;

const USED: &str = "the OIDC token has already admitted another identity";

/// An agent that wants to join with an OIDC token.
pub struct Workload<'a> {
    /// The join code and the OIDC token with which the agent applies.
    pub application: &'a Application,
    /// The identity key of the agent that applies.
    pub key: &'a IdentityKey,
    /// The name that the agent asks for, if any.
    pub name: Option<&'a Name>,
    /// Whether the agent asks for an ephemeral membership.
    pub ephemeral: bool,
}

/// Why an attempt has not led to an admission.
#[derive(Clone)]
pub(super) enum Setback {
    /// Another attempt may succeed.
    Passing(String),
    Used,
    Final(ApiError),
}

impl Setback {
    pub(super) fn cause(&self) -> String {
        match self {
            Self::Passing(cause) => cause.clone(),
            Self::Used => format!("{USED}; its file must get a new one"),
            Self::Final(error) => match (error.code, &error.why, &error.hint) {
                (Code::Usage, None, Some(detail)) | (_, Some(detail), _) => {
                    format!("{}: {detail}", error.message)
                }
                _ => error.message.clone(),
            },
        }
    }
}

impl Workload<'_> {
    /// Returns the token to join with, or `None` if the membership in `held` is to stay as it is.
    /// It applies only if that membership has ended or is from an older invitation.
    #[boxed]
    pub async fn token(
        &self,
        held: Option<&FleetView>,
        wait: Duration,
    ) -> Result<Option<Token>, ApiError> {
        let (now, code) = (clock::wall(), &self.application.code);
        let held = held.and_then(|fleet| Some((&fleet.ledger, fleet.membership.as_ref()?)));
        match held.filter(|(ledger, own)| ledger.can_return(now, own)) {
            Some((ledger, own)) if own.invitation().key == code.invitation().key => {
                Ok(Token::personal(ledger, own.notice()).ok().map(|mut token| {
                    token.relays = for_token(ledger, &own.invitation().key);
                    token
                }))
            }
            Some((_, own)) if own.notice().issued() > code.notice().issued() => Ok(None),
            Some(_) => self.apply(wait.min(SHORT_WAIT)).await.map(Some),
            None => self.apply(wait).await.map(Some),
        }
    }

    /// Checks the name, whose refusal would otherwise show only after the token is used up.
    pub(super) fn check_name(&self) -> Result<(), ApiError> {
        if let Some((name, pattern)) =
            self.name.zip(self.application.code.invitation().names.as_ref())
            && !pattern.matches(name)
        {
            let error = FleetError::NameNotAllowed { name: name.clone(), pattern: pattern.clone() };
            let problem = problem::of_membership(self.key.node_id(), self.fleet(), &error);
            return Err(problem.hint("choose another with --hostname"));
        }
        Ok(())
    }

    /// Returns the notices about signing keys from the first relay that answers, or why none has.
    /// A relay without a signer sends none.
    pub(super) async fn authority(&self) -> Result<Vec<ByteVec>, String> {
        let code = &self.application.code;
        let mut replies = FuturesUnordered::new();
        for relay in &code.relays {
            replies.push(self.signers(relay));
        }
        let mut causes = Vec::new();
        while let Some((relay, reply)) = replies.next().await {
            let cause = match reply {
                Ok(Reply::Signers(_, notices)) => return Ok(notices),
                Ok(_) => "its response is malformed".to_owned(),
                Err(cause) => cause,
            };
            causes.push(format!("relay {}: {cause}", relay.authority()));
        }
        causes.sort();
        Err(causes.join("; "))
    }

    /// Asks a relay for its signers. Also returns its URL, whose pin may be newer than the code.
    async fn signers(&self, relay: &RelayRef) -> (RelayRef, Result<Reply, String>) {
        let code = &self.application.code;
        let request = Request::Signers(code.ledger().id());
        let (since, began) = (code.notice().signed(), clock::since_boot());
        let reply = request.send(relay, None, RELAY_TIMEOUT).await;
        if reply.is_err()
            && let Some(next) = announcements::successor(code.ledger(), relay, since, began).await
        {
            let reply = request.send(&next, None, RELAY_TIMEOUT).await;
            return (next, reply);
        }
        (relay.clone(), reply)
    }

    async fn apply(&self, wait: Duration) -> Result<Token, ApiError> {
        let fleet = self.fleet();
        self.check_name()?;
        info!(%fleet, "applying to a fleet with an OIDC token");
        let mut last = Setback::Passing("no relay has answered".to_owned());
        let outcome = tokio::time::timeout(wait, self.keep_trying(&mut last)).await;
        outcome.unwrap_or_else(|_| {
            let Setback::Passing(cause) = last else { return Err(self.used()) };
            Err(ApiError::new(Code::Timeout, format!("fleet {fleet} has not admitted this agent"))
                .why(cause)
                .hint(
                    "a daemon with the fleet key or a delegate key must be running, and reach the \
                     fleet's relays and the issuer; to wait longer at a start, set HOMING_JOIN_WAIT",
                ))
        })
    }

    async fn keep_trying(&self, last: &mut Setback) -> Result<Token, ApiError> {
        let (mut delay, mut used) = (RETRY.first, None::<Zeroizing<String>>);
        loop {
            let token = self.application.token()?;
            if used.as_ref() != Some(&token) {
                let latest = match self.try_relays(&token).await {
                    Ok(token) => return Ok(token),
                    Err(Setback::Final(error)) => return Err(error),
                    Err(Setback::Used) if self.application.file.is_none() => {
                        return Err(self.used());
                    }
                    Err(Setback::Used) => {
                        used = Some(token);
                        Setback::Used
                    }
                    Err(passing) => passing,
                };
                if last.cause() != latest.cause() {
                    warn!(fleet = %self.fleet(), cause = latest.cause(), "waiting to be admitted");
                }
                *last = latest;
            }
            tokio::time::sleep(delay).await;
            delay = RETRY.after(delay);
        }
    }

    pub(super) async fn try_relays(&self, token: &str) -> Result<Token, Setback> {
        let mut causes = Vec::new();
        for relay in &self.application.code.relays {
            match self.try_relay(relay, token).await {
                Err(Setback::Passing(cause)) => {
                    causes.push(format!("relay {}: {cause}", relay.authority()))
                }
                outcome => return outcome,
            }
        }
        Err(Setback::Passing(causes.join("; ")))
    }

    async fn try_relay(&self, relay: &RelayRef, token: &str) -> Result<Token, Setback> {
        let code = &self.application.code;
        let (relay, reply) = self.signers(relay).await;
        let Reply::Signers(mut signers, notices) = reply.map_err(Setback::Passing)? else {
            return Err(Setback::Passing("its response is malformed".into()));
        };

        // The relay may know of notices that are newer than the code, such as its revocation.
        let mut ledger = code.ledger().clone();
        merge(&mut ledger, &notices);
        if let Err(error) = ledger.check_standing(self.key.node_id(), code.notice()) {
            return Err(Setback::Final(self.refused(error.to_string())));
        }

        // A key that cannot give these tags must not get a token that can.
        signers.retain(|key| ledger.may_admit(key, code.invitation()));
        let mut causes = Vec::new();
        for signer in signers.iter().take(SIGNERS_MAX) {
            let cause = match self.ask(&relay, signer, token).await {
                Ok(Decision::Admitted(confirmation, notices, relays)) => {
                    merge(&mut ledger, &notices);
                    match self.accept(&ledger, &confirmation, relays) {
                        Ok(token) => return Ok(token),
                        Err(error) => format!("its confirmation is invalid: {error}"),
                    }
                }
                Ok(Decision::Refused(why)) => return Err(Setback::Final(self.refused(why))),
                Ok(Decision::Used) => return Err(Setback::Used),
                Ok(Decision::Undecided(cause)) | Err(cause) => cause,
            };
            causes.push(format!("signer {}: {cause}", short_key(signer)));
        }

        if causes.is_empty() {
            causes.push("no member whose key may admit this agent is connected".into());
        }
        Err(Setback::Passing(causes.join("; ")))
    }

    async fn ask(
        &self,
        relay: &RelayRef,
        signer: &PublicKey,
        token: &str,
    ) -> Result<Decision, String> {
        let code = &self.application.code;
        let candidate = Candidate {
            invitation: code.invitation().key,
            member: self.key.public(),
            token: token.to_owned(),
            ephemeral: self.ephemeral,
        };
        let sealed = Channel::apply(&identity_file::generate(), signer, self.key, &candidate);
        let (channel, sealed) = sealed.ok_or("its key is invalid")?;
        let request = Request::Apply(code.ledger().id(), *signer, sealed);
        match request.send(relay, None, DECISION_TIMEOUT + RELAY_TIMEOUT).await? {
            Reply::Decision(sealed) => channel.open_decision(&sealed),
            _ => None,
        }
        .ok_or_else(|| "its answer is unreadable".to_owned())
    }

    fn accept(
        &self,
        ledger: &Ledger,
        bytes: &[u8],
        mut relays: Vec<RelayRef>,
    ) -> Result<Token, FleetError> {
        let confirmation = Notice::parse(bytes)?;
        ledger.check_standing(self.key.node_id(), &confirmation)?;
        let mut token = Token::personal(ledger, &confirmation)?;
        relays.retain(RelayRef::is_well_formed);
        relays.truncate(homing_types::limits::RELAYS_MAX);
        token.relays = relays;
        Ok(token)
    }

    fn fleet(&self) -> &Name {
        self.application.code.ledger().name()
    }

    fn refused(&self, why: String) -> ApiError {
        let fleet = self.fleet();
        ApiError::new(Code::InvitationInvalid, format!("fleet {fleet} refuses this agent"))
            .why(why)
            .hint(format!(
                "get a new token that meets the rule; on a member, see: homing fleet issuers {fleet}"
            ))
    }

    pub(super) fn used(&self) -> ApiError {
        self.refused(USED.to_owned())
            .hint("get a new token, or keep the agent's home across restarts so that it needs none")
    }
}

pub(super) fn merge(ledger: &mut Ledger, notices: &[ByteVec]) {
    ledger.merge(
        clock::wall(),
        notices.iter().filter_map(|bytes| Notice::parse(bytes).ok()).collect(),
    );
}
