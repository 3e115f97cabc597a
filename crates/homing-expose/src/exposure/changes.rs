//! Adds, changes and removes lasting services.
//!
//! ```text
//! plan ──► stop the old service ──► set the requirement ──► start the new one ──► save
//! ```
//! In this order, a refused request changes nothing, and neither service is reachable under the
//! other's requirement. If a later step fails, the old service comes back.

use std::time::Duration;

use homing_api::agent::Done;
use homing_api::attestation::ServiceRequirement;
use homing_api::documents::{ExposeRequest, Exposed, ServiceView};
use homing_api::exposures::UnexposeRequest;
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_control::own_record;
use homing_os::boxed;
use homing_types::Service;
use homing_types::attestation::Requirement;

use super::file::Entry;
use super::limits::SERVICES_MAX;
use super::planning::Proposal;
use super::serve::RunningService;
use super::{Exposure, Exposures, Key, RequirementChange, named, view};

impl Exposures {
    /// Starts offering a service to peers and saves it for later starts.
    #[boxed]
    pub async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        let _changing = self.changing.lock().await;
        let apply = request.apply.clone();
        let Proposal { entry, requirement, staying, replaced, mut plan } =
            self.propose(request).await?;
        let key = (entry.name.clone(), None);
        if !plan.goes_ahead(&apply)? {
            let planned = view(&key, &Exposure::pending(entry), &self.advertised());
            let (schema, service) = (Schema::new(), ServiceView { error: None, ..planned });
            let (changed, withheld) = (plan.changed, Vec::new());
            return Ok(Exposed { schema, changed, replaced, withheld, service, plan: Some(plan) });
        }

        if let Some(old) = staying {
            let changed = self.restate(&old, &entry, requirement).await?.changed;
            plan.note_unforeseen(changed, "replace the requirement that a move has lost");
        } else {
            let is_replacement = self.has(&entry.name);
            self.put(entry, requirement).await?;
            if is_replacement {
                own_record::renew(&self.agent).await;
            }
            self.await_first_check(&key).await;
        }
        let exposed = self.exposed(&key, plan.changed);
        Ok(Exposed { replaced, plan: Some(plan), ..exposed })
    }

    /// Waits until the health path has been asked, so that the result can say whether it answers.
    async fn await_first_check(&self, key: &Key) {
        let running = |it: &Exposure| Some(it.running.as_ref().ok()?.monitor.clone());
        let monitor = self.table.lock().get(key).and_then(running);
        if let Some(monitor) = monitor {
            monitor.first_check().await;
        }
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
    pub async fn unexpose(&self, request: &UnexposeRequest) -> Result<Done, ApiError> {
        let name = &request.name;
        self.usable()?;
        let _changing = self.changing.lock().await;
        let plan = self.plan_removal(name).await?;
        if !plan.goes_ahead(&request.apply)? {
            return Ok(Done::after(plan));
        }

        let keys: Vec<_> = named(&self.table.lock(), name).map(|(key, _)| key.clone()).collect();
        if keys.is_empty() {
            self.missing.settle(name);
        }
        if keys.iter().any(|(_, hold)| hold.is_none()) {
            self.save(None, Some(name)).await?;
        }
        for key in &keys {
            self.withdraw(key, Duration::ZERO).await;
        }
        self.require(name, None).await?;
        self.requirements.confirm(name.clone()).await?;
        Ok(Done::after(plan))
    }

    pub(super) fn expect_room(&self) -> Result<(), ApiError> {
        if self.table.lock().len() < SERVICES_MAX {
            return Ok(());
        }
        let message = format!("{SERVICES_MAX} services are already exposed");
        Err(ApiError::new(Code::LimitReached, message).hint(format!("{HOMING} expose rm NAME")))
    }
}
