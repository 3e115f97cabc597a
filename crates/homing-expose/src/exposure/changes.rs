//! Adds, changes and removes lasting services.
//!
//! ```text
//! checks ──► stop the old service ──► set the requirement ──► start the new one ──► save
//! ```
//! In this order, a refused request changes nothing, and neither service is reachable under the
//! other's requirement. If a later step fails, the old service comes back.

use std::time::Duration;

use homing_api::agent::Done;
use homing_api::attestation::ServiceRequirement;
use homing_api::documents::{ExposeRequest, Exposed};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_control::own_record;
use homing_os::boxed;
use homing_types::Service;
use homing_types::attestation::Requirement;

use super::checks::{not_exposed, taken};
use super::file::Entry;
use super::limits::SERVICES_MAX;
use super::serve::RunningService;
use super::{Exposure, Exposures, RequirementChange, named};

impl Exposures {
    /// Starts offering a service to peers and saves it for later starts.
    #[boxed]
    pub async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        let _changing = self.changing.lock().await;
        let (wanted, may_replace) = (request.requirement()?, request.replace);
        let mut entry = self.checked(self.with_earlier_options(request))?;
        self.usable()?;
        let key = (entry.name.clone(), None);
        let old = self.table.lock().get(&key).map(|it| (it.entry.clone(), it.running.is_ok()));
        let is_running = matches!(old, Some((_, true)));
        if !is_running && self.protocol_of(&entry.name).is_some() {
            return Err(taken(&entry.name).why("a running program holds that name"));
        }
        let Some((old, _)) = old else {
            self.expect_room()?;
            return self.put(entry, wanted).await;
        };
        entry.succeed(&old);
        if is_running && entry.is_same(&old) {
            return self.restate(&old, &entry, wanted).await;
        }
        let replaced = entry.differences(&old);
        if !may_replace && !entry.only_completes(&old) {
            return Err(taken(&entry.name)
                .why(format!("it differs in {}", replaced.join(", ")))
                .hint("add --replace to change it, or choose another --name"));
        }
        let exposed = self.put(entry, wanted).await?;
        own_record::renew(&self.agent).await;
        Ok(Exposed { replaced, ..exposed })
    }

    /// Changes the protocol and the requirement of a service without restarting it.
    async fn restate(
        &self,
        old: &Entry,
        new: &Entry,
        wanted: Option<ServiceRequirement>,
    ) -> Result<Exposed, ApiError> {
        let key = (old.name.clone(), None);
        let mut changed = old.speaks != new.speaks;
        if changed {
            let entry = new.clone();
            self.save(Some(&entry), None).await?;
            self.table.lock().entry(key.clone()).and_modify(|exposure| exposure.entry = entry);
            self.publish_services().await;
        }
        if let Some(wanted) = wanted {
            changed |= self.require(&new.name, wanted.require).await?;
            changed |= self.requirements.confirm(wanted.service).await?;
        }
        Ok(self.exposed(&key, changed))
    }

    /// Puts a service into the table, in place of the one that has its name.
    async fn put(
        &self,
        entry: Entry,
        wanted: Option<ServiceRequirement>,
    ) -> Result<Exposed, ApiError> {
        let previous = wanted.as_ref().map(|it| self.requirements.of(&it.service)).transpose()?;
        let old = self.take(&entry.name).await;
        let error = match self.start_saved(&entry, wanted).await {
            Ok(running) => {
                if previous.is_some() {
                    // This fails only if the agent has stopped.
                    let _ = self.requirements.confirm(entry.name.clone()).await;
                }
                return Ok(self.insert(entry, None, running).await);
            }
            Err(error) => error,
        };
        let guarded = match previous {
            Some(previous) => self.require(&entry.name, previous).await.map(drop),
            None => Ok(()),
        };
        if let Some((old, was_running)) = old {
            self.put_back(old, was_running.and(guarded)).await;
        }
        self.publish_services().await;
        Err(error)
    }

    /// Stops a service and takes it out of the table. Returns it with the error that it had.
    async fn take(&self, name: &Service) -> Option<(Entry, Result<(), ApiError>)> {
        let Exposure { entry, running, .. } = self.table.lock().remove(&(name.clone(), None))?;
        match running {
            Ok(running) => {
                let monitor = running.monitor.clone();
                running.stop(&self.streams, Duration::ZERO).await;
                // Its successor may need a lock or a port that its processes hold.
                monitor.stop_processes().await;
            }
            Err(error) => return Some((entry, Err(error))),
        }
        Some((entry, Ok(())))
    }

    async fn put_back(&self, entry: Entry, may_run: Result<(), ApiError>) {
        let started = match may_run {
            Ok(()) => self.start(&entry, None).await,
            Err(error) => Err(error),
        };
        match started {
            Ok(running) => _ = self.insert(entry, None, running).await,
            running @ Err(_) => {
                let key = (entry.name.clone(), None);
                self.table.lock().insert(key, Exposure { running, ..Exposure::pending(entry) });
            }
        }
    }

    async fn start_saved(
        &self,
        entry: &Entry,
        wanted: Option<ServiceRequirement>,
    ) -> Result<RunningService, ApiError> {
        if let Some(wanted) = wanted {
            self.require(&entry.name, wanted.require).await?;
        }
        let running = self.start(entry, None).await?;
        if let Err(error) = self.save(Some(entry), None).await {
            running.stop(&self.streams, Duration::ZERO).await;
            return Err(error);
        }
        Ok(running)
    }

    async fn require(&self, name: &Service, what: Option<Requirement>) -> Result<bool, ApiError> {
        self.requirements.change(name.clone(), RequirementChange::Save(what)).await
    }

    /// Withdraws a service with its requirement, or dismisses the report that it is missing.
    #[boxed]
    pub async fn unexpose(&self, name: &Service) -> Result<Done, ApiError> {
        self.usable()?;
        let _changing = self.changing.lock().await;
        let keys: Vec<_> = named(&self.table.lock(), name).map(|(key, _)| key.clone()).collect();
        if keys.is_empty() && !self.missing.dismiss(name) {
            return Err(not_exposed(name));
        }
        if keys.iter().any(|(_, hold)| hold.is_none()) {
            self.save(None, Some(name)).await?;
        }
        for key in &keys {
            self.withdraw(key, Duration::ZERO).await;
        }
        self.require(name, None).await?;
        self.requirements.confirm(name.clone()).await?;
        Ok(Done { schema: Schema::new(), changed: true })
    }

    pub(super) fn expect_room(&self) -> Result<(), ApiError> {
        if self.table.lock().len() < SERVICES_MAX {
            return Ok(());
        }
        let message = format!("{SERVICES_MAX} services are already exposed");
        Err(ApiError::new(Code::LimitReached, message).hint(format!("{HOMING} expose rm NAME")))
    }
}
