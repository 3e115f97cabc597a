//! Joins with a join code while a node starts.
//!
//! | the agent has | it |
//! |---|---|
//! | a stored membership that stands | starts with it, and tries only a newer code |
//! | a new identity, or has left | is admitted before it starts, or fails |
//! | any other identity | starts, takes what a relay holds, and otherwise applies |
//!
//! In the last case, the start fails only if the fleet has answered and refuses the agent.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_core::fleets::Fleets;
use homing_core::io::{FleetView, TokenRelays};
use homing_home::config::Settings;
use homing_home::health::Health;
use homing_home::home::Home;
use homing_os::boxed;
use homing_types::fleet::FleetId;
use homing_types::{IdentityKey, Name, Now};
use tokio::sync::Notify;
use tracing::warn;

use super::applicant::{Applicant, Attempts, ITEM, Standing, is_usable};
use super::application::Application;
use super::limits::{RETURN_TIMEOUT, SHORT_WAIT, START_POLL_INTERVAL, SYNC_WAIT};
use super::workload::{Setback, Workload};
use crate::monitor::Monitor;
use crate::routes::Route;
use crate::startup::{self, Startup};
use crate::view;

/// What remains to be done about join codes once the agent runs.
pub struct Admission {
    key: IdentityKey,
    name: Option<Name>,
    ephemeral: bool,
    application: Option<Box<Application>>,
    /// How long to wait for a membership, if the agent starts without one.
    wait: Option<Duration>,
}

impl Startup {
    /// Exchanges the join code for a token, unless the agent's stored `rows` have a membership that
    /// needs none, or a relay may have one. It waits up to `join.wait` for a signer, or until the
    /// `interrupt`.
    #[boxed]
    pub async fn apply(
        &mut self,
        now: Now,
        home: &Home,
        key: &IdentityKey,
        config: &mut Settings,
        rows: &BTreeMap<Vec<u8>, Vec<u8>>,
        interrupt: &Notify,
    ) -> Result<Admission, ApiError> {
        let application = self.application.take();
        let wait = config.join_wait;
        let mut later = None;

        if let Some(application) = &application {
            let id = application.code.ledger().id();
            let mut fleets = Fleets::new(now, key.clone(), false, String::new());
            fleets.restore(now, rows);
            let held = fleets.views(now).into_iter().find(|fleet| fleet.ledger.id() == id);
            let is_member = held.as_ref().is_some_and(|held| is_usable(now.wall, held));

            // A relay may still hold this identity's membership, so the node starts first.
            if self.has_identity && !is_member && !startup::has_left_fleet(home, id) {
                self.take_route(application, config);
                later = Some(wait);
            } else {
                let name = config.name.as_ref();
                let workload = Workload { application, key, name, ephemeral: self.ephemeral };
                let outcome = tokio::select! {
                    biased;
                    outcome = workload.token(held.as_ref(), wait) => outcome,
                    () = interrupt.notified() => Err(stopped()),
                };
                match outcome {
                    Ok(token) => self.token = token,
                    Err(error) if is_member => ignore(&error),
                    Err(error) => return Err(error),
                }

                if let Some(token) = &self.token {
                    let route = Route::of(token);
                    route.apply(config);
                    self.token_relays.insert(id, route.token_relays());
                }
            }
        }

        let name = config.name.clone();
        let ephemeral = self.ephemeral;
        Ok(Admission { key: key.clone(), name, ephemeral, application, wait: later })
    }

    /// Makes the agent connect to the code's relays, and take the name if the rule has only one.
    fn take_route(&mut self, application: &Application, config: &mut Settings) {
        let code = &application.code;
        let only_name = || code.invitation().names.as_ref()?.to_string().parse().ok();
        config.name = config.name.take().or_else(only_name);
        let empty = || TokenRelays { signed: code.notice().signed(), ..TokenRelays::default() };
        let known = &mut self.token_relays.entry(code.ledger().id()).or_insert_with(empty).relays;
        for relay in &code.relays {
            if !known.iter().any(|other| other.is_same_relay(relay)) {
                known.push(relay.clone());
            }
        }
    }
}

impl Admission {
    /// Reports an agent that starts outside its fleet, before a probe can take it for a member.
    pub fn announce(&self, health: &Health) {
        let open = self.application.iter().filter(|_| self.wait.is_some());
        let describe = |fleet| format!("{fleet}: it is connecting to the relays");
        health.set_all(ITEM, open.map(|it| describe(it.code.ledger().name())));
    }

    /// Gets a membership for an agent that has started without one, or leaves that to the task
    /// that applies again, which it starts. Fails if the fleet refuses, or at the `interrupt`.
    #[boxed]
    pub async fn finish(self, monitor: Monitor, interrupt: &Notify) -> Result<(), ApiError> {
        let Self { key, name, ephemeral, application, wait } = self;
        let agent = monitor.dialer.agent.clone();
        let applicant = Applicant { monitor, key, name, ephemeral };
        let mut attempts = Attempts::default();
        if let Some(application) = &application {
            if let Some(wait) = wait {
                tokio::select! {
                    biased;
                    () = agent.ended() => return Ok(()),
                    () = interrupt.notified() => return Err(stopped()),
                    entered = applicant.enter(application, &mut attempts, wait) => entered?,
                }
            }
            if let Err(error) = application.remember(&applicant.monitor.home) {
                warn!(%error, "cannot save the join code, so the agent will not apply again");
            }
        }
        agent.spawn(applicant.run(application.map(|application| (*application, attempts))));
        Ok(())
    }
}

impl Applicant {
    /// Returns when the agent is a member, or when it has to go on trying in the background.
    async fn enter(
        &self,
        application: &Application,
        attempts: &mut Attempts,
        wait: Duration,
    ) -> Result<(), ApiError> {
        let agent = &self.monitor.dialer.agent;
        let fleet = application.code.ledger();
        let start = agent.now().mono;
        loop {
            self.advance(application, attempts, true).await?;
            let cause = attempts.cause().map(|cause| format!("{}: {cause}", fleet.name()));
            self.report(cause.into_iter().collect());

            let now = agent.now();
            let elapsed = now.mono.since(start);
            let is_unknown = attempts.has_waited(now.mono, RETURN_TIMEOUT);
            match &attempts.standing {
                Standing::Settled if self.keep(application).await? || elapsed >= wait => {
                    return Ok(());
                }
                Standing::Unreachable(_) if elapsed >= wait.min(RETURN_TIMEOUT) => return Ok(()),
                Standing::Outside(Setback::Final(error)) if is_unknown => return Err(error.clone()),
                Standing::Outside(Setback::Used)
                    if is_unknown && (application.file.is_none() || elapsed >= wait) =>
                {
                    return Err(self.workload(application, None).used());
                }
                Standing::Outside(Setback::Passing(_)) if elapsed >= wait => return Ok(()),
                _ => {}
            }

            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Waits briefly for the ledger, without which a returned membership may only seem to stand.
    async fn synced_view(&self, fleet: FleetId) -> Result<Option<FleetView>, ApiError> {
        let agent = &self.monitor.dialer.agent;
        let deadline = agent.now().mono.after(SYNC_WAIT);
        loop {
            let held = view::fetch(agent, fleet).await?;
            let is_behind = held.as_ref().is_some_and(|held| held.peers > 0 && held.synced == 0);
            if !is_behind || agent.now().mono >= deadline {
                return Ok(held);
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Treats a returned membership as a stored one, which gets this start's name or a newer code.
    /// Returns whether there is one that stands.
    pub(super) async fn keep(&self, application: &Application) -> Result<bool, ApiError> {
        let Monitor { dialer, home, .. } = &self.monitor;
        let held = self.synced_view(application.code.ledger().id()).await?;
        let held = held.filter(|held| is_usable(dialer.agent.now().wall, held));
        let Some(held) = &held else { return Ok(false) };
        let workload = self.workload(application, Some(held));
        let joined = async {
            if let Some(token) = workload.token(Some(held), SHORT_WAIT).await?
                && !startup::has_left(home, &token)
            {
                startup::join(&dialer.agent, home, &token, workload.ephemeral).await?;
            }
            self.monitor.refresh().await
        };
        if let Err(error) = joined.await {
            ignore(&error);
        }
        Ok(true)
    }
}

fn ignore(error: &ApiError) {
    let why = error.why.as_deref().unwrap_or_default();
    warn!(%error, why, "ignoring the join code");
}

fn stopped() -> ApiError {
    ApiError::new(Code::Timeout, "the start was stopped")
}
