//! Temporary services, which last as long as a program holds them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use homing_api::attestation::ServiceRequirement;
use homing_api::documents::{ExposeRequest, Exposed};
use homing_api::{ApiError, Code};
use homing_streams::streams::Group;
use homing_types::Service;
use serde::Deserialize;
use tokio::runtime::Handle;

use super::checks::taken;
use super::file::Entry;
use super::limits::DRAIN_MAX;
use super::serve::RunningService;
use super::{Exposures, Key, RequirementChange, named};

/// The terms of a hold, as the local API's query states them.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HoldOptions {
    /// Other holds of this group share the service.
    group: Option<Group>,
    /// How long open streams may outlast the hold.
    drain_ms: u64,
}

/// A service that is exposed until this is dropped.
#[derive(Debug)]
pub struct HeldExposure {
    exposures: Arc<Exposures>,
    key: Key,
    drain: Duration,
    /// Allows the guard to be dropped outside the runtime.
    runtime: Handle,
}

impl Drop for HeldExposure {
    fn drop(&mut self) {
        let (exposures, key, drain) = (self.exposures.clone(), self.key.clone(), self.drain);
        self.runtime.spawn(async move {
            let _changing = exposures.changing.lock().await;
            let is_last = named(&exposures.table.lock(), &key.0).map(|(key, _)| key).eq([&key]);
            if is_last {
                exposures.streams.expect_restart(&key.0);
            }
            exposures.withdraw(&key, drain).await;
        });
    }
}

impl Exposures {
    /// Exposes a temporary service, which lasts as long as the returned handle is held.
    pub async fn expose_held(
        self: &Arc<Self>,
        request: ExposeRequest,
        HoldOptions { group, drain_ms }: HoldOptions,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        if request.replace || !request.drop.is_empty() {
            return Err(ApiError::new(Code::Usage, "a temporary service cannot replace another"));
        }
        if request.apply.dry_run {
            return Err(ApiError::new(Code::Usage, "a temporary service has no dry run"));
        }
        let _changing = self.changing.lock().await;
        let wanted = request.requirement()?;
        let (entry, drain) = (self.checked(request)?, Duration::from_millis(drain_ms));
        if drain > DRAIN_MAX {
            let message = format!("drain_ms is {drain_ms}; the limit is {}", DRAIN_MAX.as_millis());
            return Err(ApiError::new(Code::Usage, message));
        }
        let is_saved = self.table.lock().contains_key(&(entry.name.clone(), None));
        if is_saved || (group.is_none() && self.has(&entry.name)) {
            return Err(taken(&entry.name));
        }
        self.expect_room()?;
        let running = self.start_held(&entry, group, wanted).await?;
        let hold = Some(self.next_hold.fetch_add(1, Ordering::Relaxed));
        // Create the guard first, so that a cancelled call cleans up.
        let key = (entry.name.clone(), hold);
        let held = HeldExposure { exposures: self.clone(), key, drain, runtime: Handle::current() };
        Ok((self.insert(entry, hold, running).await, held))
    }

    async fn start_held(
        &self,
        entry: &Entry,
        group: Option<Group>,
        wanted: Option<ServiceRequirement>,
    ) -> Result<RunningService, ApiError> {
        let Some(ServiceRequirement { service, require }) = wanted else {
            return self.start(entry, group).await;
        };
        // Whoever serves the name already relies on its requirement.
        if self.protocol_of(&service).is_some() && self.requirements.of(&service)? != require {
            return Err(taken(&service).why("it differs in --require"));
        }
        self.requirements.change(service, RequirementChange::Hold(require)).await?;
        let started = self.start(entry, group).await;
        if started.is_err() {
            self.release_requirement(&entry.name).await;
        }
        started
    }

    /// Ends the requirement of a temporary service once its last hold has ended.
    pub(super) async fn release_requirement(&self, name: &Service) {
        if !self.has(name) {
            // This fails only if the agent has stopped, or if no requirement could be set.
            let _ = self.requirements.change(name.clone(), RequirementChange::Release).await;
        }
    }
}
