//! `--expose` on `up`, `restart` and `service install`, which adds to the list of services.
//!
//! A running daemon gets the requests that `homing expose --replace` would send. For one that has
//! yet to start they are staged, so that the services are in place before its first record.

use std::fs::File;

use homing_api::documents::{ExposeRequest, ServiceSource};
use homing_api::exposures::UnexposeRequest;
use homing_api::{ApiError, Apply, Code, Plan};
use homing_expose::exposure::{StagedServices, check_services};
use homing_home::config::Layers;
use homing_home::config::declaration::{Declaration, EXPOSE};

use super::exposing::{self, warn_if_declared};
use super::forward_flags::ForwardFlags;
use super::service::lifecycle;
use super::start::StartArgs;
use super::{launch, trial};
use crate::output;
use crate::session::{Session, api_error};

/// The changes that the flags of one command ask for.
pub(super) struct ExposeFlags {
    pub(super) changes: StagedServices,
    /// The flags as a setting, in whose terms a fault is reported.
    layers: Layers,
    forwards: ForwardFlags,
}

impl StartArgs {
    /// Joins the values of `--expose` and `--set expose=…`, if there are any.
    pub(super) fn services(&self) -> Option<String> {
        let set = self.set.iter().filter(|(key, _)| *key == EXPOSE).map(|(_, text)| text);
        let all: Vec<_> = self.expose.iter().chain(set).map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join("\n"))
    }

    /// Returns whether the flags are `--expose ''`, which also overrides the settings.
    pub(super) fn exposes_nothing(&self) -> bool {
        self.services().is_some_and(|text| text.trim().is_empty())
    }

    /// Returns the flags for a process that finds the services and the forwards staged.
    pub(super) fn without_services(&self) -> Self {
        let expose = Vec::from_iter(self.exposes_nothing().then(String::new));
        let set = self.set.iter().filter(|(key, _)| *key != EXPOSE).cloned().collect();
        Self { expose, set, forward: Vec::new(), ..self.clone() }
    }
}

impl ExposeFlags {
    pub(super) fn parse(args: &StartArgs) -> Result<Self, ApiError> {
        let mut layers = Layers::default();
        layers.flag(EXPOSE, &args.services().unwrap_or_default()).map_err(api_error)?;
        let services = layers.declared_services().map_err(api_error)?;
        let services = services.into_iter().map(Declaration::into_request).collect();
        let clears = args.reset || args.exposes_nothing();
        let forwards = ForwardFlags::parse(args)?;
        Ok(Self { changes: StagedServices { clears, services }, layers, forwards })
    }

    /// Refuses what `homing expose` would refuse.
    pub(super) fn checked(self) -> Result<Self, ApiError> {
        let refuse = |why: String| api_error(self.layers.refuse(EXPOSE, why));
        check_services(&self.changes.services).map_err(refuse)?;
        Ok(self)
    }

    /// Leaves the changes for the next start, and returns those that were waiting before.
    pub(super) fn stage(&self, session: &Session) -> Result<Option<StagedServices>, ApiError> {
        self.forwards.stage(&session.home)?;
        if self.changes.is_empty() {
            return Ok(None);
        }
        session.home.ensure().map_err(api_error)?;
        // Commands take turns, so that none loses what another has staged.
        let _turn = File::open(session.home.dir()).and_then(|dir| dir.lock().map(|()| dir));
        let earlier = StagedServices::read(&session.home)?;
        earlier.clone().followed_by(self.changes.clone()).write(&session.home)?;
        Ok(Some(earlier))
    }

    /// Makes the changes in the running daemon.
    pub(super) async fn apply(self, session: &Session, apply: &Apply) -> Result<Plan, ApiError> {
        let mut plan = self.forwards.apply(session, apply).await?;
        if self.changes.is_empty() {
            return Ok(plan);
        }
        let client = session.client()?;
        let before = client.services().await?;
        let inform = |text: String| (!apply.dry_run).then(|| output::inform(&text));

        for old in before.services.iter().filter(|it| !before.declared.contains_key(&it.name)) {
            if self.changes.removes(&old.name, old.source.unwrap_or(ServiceSource::Saved)) {
                let request = UnexposeRequest { name: old.name.clone(), apply: apply.clone() };
                plan.include(client.unexpose(&request).await?.plan.unwrap_or_default());
                inform(format!("note: removed {}, which came from --expose", old.name));
            }
        }

        let mut given = Vec::new();
        for request in self.changes.services {
            let apply = apply.clone();
            let request = ExposeRequest { replace: true, from_flag: true, apply, ..request };
            let exposed = client.expose(&request).await?;
            let name = &exposed.service.name;
            if !exposed.replaced.is_empty() {
                inform(format!("note: changed {name}: {}", exposed.replaced.join(", ")));
                warn_if_declared(&before, name);
            }
            plan.include(exposed.plan.unwrap_or_default());
            given.push(exposed.service);
        }

        if !apply.dry_run {
            given.iter().for_each(|service| exposing::warn_of_variables(session, service));
            trial::report_all(session, &given).await;
        }
        Ok(plan)
    }
}

/// Starts a stopped agent with the services of `args`.
pub(super) async fn start(session: &Session, args: &StartArgs) -> Result<(), ApiError> {
    let mut flags = ExposeFlags::parse(args)?;
    // A boot script repeats its flags, and must not fail once one of its services has broken.
    for fault in flags.changes.skip_broken(&session.home) {
        output::inform(&format!("warning: {fault}"));
    }
    let earlier = flags.checked()?.stage(session)?;
    let started = lifecycle::start(session, args, &[]).await;
    if earlier.is_some() && started.as_ref().is_err_and(|error| error.code != Code::Timeout) {
        // Another command may have started a daemon first, which must find what that one staged.
        let is_running = matches!(launch::running(session).await, Ok(Some(_)));
        // The others make their changes through that daemon, so a later start must not repeat them.
        unstage(session, if is_running { Some(StagedServices::default()) } else { earlier })?;
    }
    started
}

/// Takes back what [`ExposeFlags::stage`] has left, unless a daemon has used it.
pub(super) fn unstage(session: &Session, earlier: Option<StagedServices>) -> Result<(), ApiError> {
    let earlier = earlier.filter(|_| session.home.staged_services().exists());
    earlier.map_or(Ok(()), |earlier| earlier.write(&session.home))
}

/// Says what the start has removed or changed, and what will not last.
pub(super) async fn report(session: &Session, args: &StartArgs) -> Result<(), ApiError> {
    let client = session.client()?;
    let health = client.info().await?.health;
    for item in health.iter().filter(|item| item.code == "services_changed") {
        output::inform(&format!("note: {}", item.text));
    }
    let given = ExposeFlags::parse(args)?.changes.services;
    // A damaged list is a health item.
    let Ok(mut all) = client.services().await else { return Ok(()) };
    for name in given.iter().filter_map(|request| request.name.as_ref()) {
        warn_if_declared(&all, name);
        if let Some(service) = all.services.iter().find(|it| it.name == *name) {
            exposing::warn_of_variables(session, service);
            super::share::warn_of_borrowers(service);
        }
    }
    all.services.retain(|it| given.iter().any(|request| request.name.as_ref() == Some(&it.name)));
    trial::report_all(session, &all.services).await;
    Ok(())
}
