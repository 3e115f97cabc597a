//! Keeps a running workload in its fleets: it applies whenever it has no membership that stands.
//!
//! What the fleet holds comes first, so a relay gets time to return a membership before a token is
//! used. A confirmation that is about to end needs no token, because any signer renews it.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::blocking;
use homing_core::io::FleetView;
use homing_os::clock;
use homing_types::fleet::{FleetError, FleetId};
use homing_types::{IdentityKey, Mono, Name, Wall};
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::application::Application;
use super::limits::{
    CHECK_IDLE_INTERVAL, CHECK_INTERVAL, LINK_TIMEOUT, REAPPLY, REFUSAL_RETRY, RETURN_WAIT,
};
use super::saved;
use super::workload::{Setback, Workload, merge};
use crate::monitor::Monitor;
use crate::relays::for_token;
use crate::{startup, view};

/// The health item of an agent that is outside a fleet.
pub(super) const ITEM: &str = "fleet_application_pending";

/// A running agent that can apply with OIDC tokens.
pub(super) struct Applicant {
    pub(super) monitor: Monitor,
    pub(super) key: IdentityKey,
    pub(super) name: Option<Name>,
    pub(super) ephemeral: bool,
}

/// Where an agent stands with one fleet.
#[derive(Clone, Default)]
pub(super) enum Standing {
    /// It is a member, or must not apply.
    #[default]
    Settled,
    /// No relay answers.
    Unreachable(String),
    /// A relay may yet return its membership.
    Asking,
    /// Its application has failed.
    Outside(Setback),
}

/// The attempts to get into one fleet.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) standing: Standing,
    /// When the relays may be asked again, and the pause that precedes that.
    next: Mono,
    pause: Duration,
    /// Since when a relay has answered requests.
    answered: Option<Mono>,
    /// Since when the agent has been connected to one.
    linked: Option<Mono>,
    /// Whether a relay has said that it does not admit the agent.
    is_denied: bool,
    /// The token that was last refused, and until when it is not sent again.
    refused: Option<(Zeroizing<String>, Setback, Mono)>,
}

impl Attempts {
    /// Returns whether a relay has had this much time to return a membership.
    pub(super) fn has_waited(&self, now: Mono, time: Duration) -> bool {
        let has_lasted = |since: Option<Mono>, time| since.is_some_and(|at| now.since(at) >= time);
        self.is_denied || has_lasted(self.linked, time) || has_lasted(self.answered, LINK_TIMEOUT)
    }

    /// Says why the agent is not in the fleet, if it should be.
    pub(super) fn cause(&self) -> Option<String> {
        match &self.standing {
            Standing::Settled => None,
            Standing::Unreachable(cause) => Some(cause.clone()),
            Standing::Asking => Some("it is asking the relays for its membership".to_owned()),
            Standing::Outside(setback) => Some(setback.cause()),
        }
    }
}

/// Returns whether the agent is a member, or only has to renew its membership.
pub(super) fn is_usable(now: Wall, fleet: &FleetView) -> bool {
    fleet.membership.as_ref().is_some_and(|own| fleet.ledger.can_return(now, own))
}

impl Applicant {
    /// Checks each saved application again and again, and applies where a membership is missing.
    /// Runs until the agent stops.
    ///
    /// `first` is the application that the agent started with, and its attempts so far. It is
    /// passed in because it may have a token that is only in memory.
    pub(super) async fn run(self, first: Option<(Application, Attempts)>) {
        let mut activity = self.monitor.dialer.fleet_activity.subscribe();
        let mut all = BTreeMap::<FleetId, Attempts>::new();

        // If the start has ended without a membership, `awaited` is that fleet until one arrives.
        let mut awaited = None;
        let first = first.map(|(application, attempts)| {
            let fleet = application.code.ledger().id();
            awaited = attempts.cause().map(|_| fleet);
            all.insert(fleet, attempts);
            application
        });

        let mut had_news = true;
        loop {
            // An agent that is outside a fleet checks at a short interval. A member waits for news
            // of its fleets or for the idle interval, and pauses after news so that a burst of it
            // does not cause a check for each item.
            let is_outside = all.values().any(|attempts| attempts.cause().is_some());
            if had_news || is_outside {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            had_news = is_outside || clock::news_or_beat(&mut activity, CHECK_IDLE_INTERVAL).await;

            // Rebuilding the map forgets the fleets that have no application left.
            let mut before = std::mem::take(&mut all);
            let mut causes = Vec::new();
            for application in self.applications(first.as_ref()).await {
                let ledger = application.code.ledger();
                let mut attempts = before.remove(&ledger.id()).unwrap_or_default();
                if self.advance(&application, &mut attempts, false).await.is_err() {
                    return;
                }

                // A membership that a relay returns late has yet to get this start's name or newer
                // join code. `keep` sees to that, and is repeated until it finds the membership.
                if awaited == Some(ledger.id())
                    && attempts.cause().is_none()
                    && self.keep(&application).await.unwrap_or(false)
                {
                    awaited = None;
                }

                causes.extend(attempts.cause().map(|cause| format!("{}: {cause}", ledger.name())));
                all.insert(ledger.id(), attempts);
            }

            self.report(causes);
        }
    }

    /// Shows why the agent is outside its fleets.
    pub(super) fn report(&self, causes: Vec<String>) {
        self.monitor.dialer.health.set_all(ITEM, causes.into_iter());
    }

    /// Lists the saved applications, and deletes those to fleets that the agent has left.
    async fn applications(&self, first: Option<&Application>) -> Vec<Application> {
        let home = self.monitor.home.clone();
        let read = move || {
            let mut all = saved::all(&home);
            all.retain(|application| {
                let fleet = application.code.ledger().id();
                let has_left = startup::has_left_fleet(&home, fleet);
                if has_left && let Err(error) = saved::forget(&home, fleet) {
                    warn!(%error, "cannot delete a join code");
                }
                !has_left
            });
            all
        };
        let mut all = blocking(read).await.unwrap_or_default();
        for application in &mut all {
            let is_same = |it: &&Application| it.code.notice() == application.code.notice();
            application.token = first.filter(is_same).and_then(|first| first.token.clone());
        }
        all
    }

    /// Takes the next step that is due, and fails only if the agent has stopped. A removed agent
    /// applies only at its start, to learn whether it was readmitted.
    pub(super) async fn advance(
        &self,
        application: &Application,
        attempts: &mut Attempts,
        is_start: bool,
    ) -> Result<(), ApiError> {
        let agent = &self.monitor.dialer.agent;
        let fleet = application.code.ledger();
        let held = view::fetch(agent, fleet.id()).await?;
        let now = agent.now();

        let is_settled = |held: &FleetView| {
            if is_usable(now.wall, held) {
                // A member without a link may have missed a rotation that locks it out.
                return is_start || held.peers > 0;
            }
            !is_start && self.is_barred(application, held)
        };
        if held.as_ref().is_some_and(is_settled) {
            *attempts = Attempts::default();
            return Ok(());
        }

        // The pause is cut short once a relay has had its time to return a membership.
        let application = &with_listed_relays(application, held.as_ref());
        self.observe_relays(now.mono, application, attempts);
        let has_waited = attempts.has_waited(now.mono, RETURN_WAIT);
        let is_ready = matches!(attempts.standing, Standing::Asking) && has_waited;
        if now.mono < attempts.next && !is_ready {
            return Ok(());
        }

        let before = attempts.cause();
        attempts.standing = self.attempt(application, held.as_ref(), attempts).await;
        attempts.pause = REAPPLY.after(attempts.pause);
        attempts.next = agent.now().mono.after(attempts.pause);

        // A cause is logged when it changes, and not at every attempt.
        let is_asking = matches!(attempts.standing, Standing::Asking);
        if let Some(cause) = attempts.cause().filter(|it| !is_asking && Some(it) != before.as_ref())
        {
            warn!(fleet = %fleet.name(), cause, "waiting to be admitted; the agent keeps trying");
        }
        Ok(())
    }

    /// Returns whether the agent was put out on purpose, or has left.
    fn is_barred(&self, application: &Application, held: &FleetView) -> bool {
        let of_code = held.ledger.check_standing(self.key.node_id(), application.code.notice());
        matches!(of_code, Err(FleetError::Removed { .. }))
            || matches!(
                held.validity,
                Some(Err(FleetError::Removed { .. }
                    | FleetError::Revoked { .. }
                    | FleetError::Left))
            )
    }

    fn observe_relays(&self, now: Mono, application: &Application, attempts: &mut Attempts) {
        let transport = &self.monitor.dialer.transport;
        let connected = transport.connected_relays();
        let is_connected = |relay| connected.iter().any(|other| other.is_same_relay(relay));
        let is_linked = application.code.relays.iter().any(is_connected);
        attempts.linked = is_linked.then(|| attempts.linked.unwrap_or(now));
        // The protocol has a restricted relay name its fleets in a denial.
        let id = application.code.ledger().id().to_string();
        let mut denials = transport.relays().into_iter().filter_map(|relay| relay.error);
        attempts.is_denied = !is_linked && denials.any(|denial| denial.contains(&id));
    }

    async fn attempt(
        &self,
        application: &Application,
        held: Option<&FleetView>,
        attempts: &mut Attempts,
    ) -> Standing {
        let workload = self.workload(application, held);
        let authority = workload.authority().await;
        let now = self.monitor.dialer.agent.now();
        attempts.answered = authority.is_ok().then(|| attempts.answered.unwrap_or(now.mono));
        if let Some(mut held) = held.cloned() {
            merge(&mut held.ledger, authority.as_deref().unwrap_or_default());
            if is_usable(now.wall, &held) {
                return Standing::Settled;
            }
        }
        if let Err(cause) = authority {
            return Standing::Unreachable(cause);
        }
        if !attempts.has_waited(now.mono, RETURN_WAIT) {
            return Standing::Asking;
        }
        match self.apply(&workload, attempts).await {
            Ok(()) => Standing::Settled,
            Err(setback) => Standing::Outside(setback),
        }
    }

    async fn apply(&self, workload: &Workload<'_>, attempts: &mut Attempts) -> Result<(), Setback> {
        let Monitor { dialer, home, .. } = &self.monitor;
        workload.check_name().map_err(Setback::Final)?;
        let application = workload.application.clone();
        let read = blocking(move || application.token()).await;
        let proof = read.and_then(|token| token).map_err(Setback::Final)?;

        // A refused token is not sent again until the rule has had time to change.
        let now = dialer.agent.now().mono;
        if let Some((refused, setback, until)) = &attempts.refused
            && *refused == proof
            && now < *until
        {
            return Err(setback.clone());
        }
        let token = workload.try_relays(&proof).await.inspect_err(|setback| {
            if !matches!(setback, Setback::Passing(_)) {
                attempts.refused = Some((proof.clone(), setback.clone(), now.after(REFUSAL_RETRY)));
            }
        })?;

        // This is checked after the exchange, because the agent may have left meanwhile.
        if startup::has_left(home, &token) {
            return Ok(());
        }
        let joined = startup::join(&dialer.agent, home, &token, workload.ephemeral).await;
        joined.map_err(Setback::Final)?;
        info!(fleet = %token.ledger().name(), "admitted to a fleet by an OIDC token");

        // This gives a restricted relay the new proof of membership.
        self.monitor.refresh().await.map(drop).map_err(Setback::Final)
    }

    /// Describes the agent's application. A member that chose to be ephemeral stays so.
    pub(super) fn workload<'a>(
        &'a self,
        application: &'a Application,
        held: Option<&FleetView>,
    ) -> Workload<'a> {
        let own = held.and_then(|held| held.membership.as_ref());
        let is_ephemeral = own.is_some_and(|own| {
            own.is_ephemeral() && own.invitation().key == application.code.invitation().key
        });
        let ephemeral = self.ephemeral || is_ephemeral;
        Workload { application, key: &self.key, name: self.name.as_ref(), ephemeral }
    }
}

/// Puts the fleet's current relays before those of the code, which may have been replaced.
fn with_listed_relays(application: &Application, held: Option<&FleetView>) -> Application {
    let mut application = application.clone();
    let rule = application.code.invitation().key;
    let mut relays = held.map_or_default(|held| for_token(&held.ledger, &rule));
    for relay in application.code.relays.drain(..) {
        if !relays.contains(&relay) {
            relays.push(relay);
        }
    }
    application.code.relays = relays;
    application
}
