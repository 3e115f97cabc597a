//! Decides whether each service is down, and tells the core and the owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_core::Command;
use homing_types::Service;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::monitor::down_error;
use crate::exposure::limits::LOOK_INTERVAL;
use crate::exposure::probe::Upstream;
use crate::exposure::{Exposure, Exposures, named};

impl Exposure {
    /// Returns why calls would fail. Everything that shows a service's health asks this.
    pub(crate) fn fault(&self) -> Option<ApiError> {
        let running = match &self.running {
            Ok(running) => running,
            Err(error) => return Some(error.clone()),
        };
        let fault = self.upstream().and_then(Upstream::fault).or_else(|| running.monitor.fault());
        Some(down_error(&self.entry, fault?))
    }

    fn upstream(&self) -> Option<&Upstream> {
        self.running.as_ref().ok()?.upstream.as_ref()
    }
}

impl Exposures {
    /// Lists the services, each with its fault if all of its servers are down.
    pub fn faults(&self) -> BTreeMap<Service, Option<ApiError>> {
        let mut faults = BTreeMap::new();
        for ((name, _), exposure) in self.table.lock().iter() {
            if faults.get(name).is_none_or(Option::is_some) {
                faults.insert(name.clone(), exposure.fault());
            }
        }
        faults
    }

    /// Lists the services in the record that are down.
    pub(crate) fn down(&self) -> Vec<Service> {
        let (mut services, faults) = (self.advertised(), self.faults());
        services.retain(|name| faults.get(name).is_some_and(Option::is_some));
        services
    }

    /// Looks for the listeners, which nothing watches outside a fleet, and updates the health item.
    pub fn update_health(&self) {
        for upstream in self.table.lock().values().filter_map(Exposure::upstream) {
            upstream.check_listener();
        }
        // A service that could not be exposed has an item of its own.
        let down = self.faults().into_iter().filter_map(|(name, fault)| {
            let fault = fault.filter(|it| it.code == Code::TargetDown)?;
            Some(format!("{name}: {} (see {})", fault.message, fault.hint?))
        });
        self.health.set_all("service_down", down);
    }

    /// Checks everything that needs no call.
    pub async fn review(&self) {
        self.check_files().await;
        self.update_health();
    }

    /// Returns whether a service of this name is exposed, even if it could not start.
    pub(crate) fn has(&self, name: &Service) -> bool {
        named(&self.table.lock(), name).next().is_some()
    }

    /// Finds out without calling it whether a service works; `None` if that is not possible.
    pub(crate) async fn is_target_up(&self, name: &Service) -> Option<bool> {
        self.review().await;
        let is_up = self.faults().get(name)?.is_none();
        let is_seen = |it: &Exposure| it.upstream().is_none_or(|it| it.is_listening().is_some());
        (!is_up || named(&self.table.lock(), name).any(|(_, it)| is_seen(it))).then_some(is_up)
    }

    /// Tells the core whenever the services that are down differ from those `reported`.
    pub(crate) async fn report_down(self: Arc<Self>, mut reported: Vec<Service>) {
        let mut logged = BTreeMap::<Service, Option<ApiError>>::new();
        loop {
            self.probes.changed.notified().await;
            let faults = self.faults();
            for (service, fault) in &faults {
                match (logged.remove(service).flatten(), fault) {
                    (None, Some(error)) => warn!(%service, %error, "a service is down"),
                    (Some(_), None) => info!(%service, "a service works again"),
                    _ => {}
                }
            }
            logged = faults;
            let down = self.down();
            if down != reported {
                reported.clone_from(&down);
                // This fails only if the agent has stopped.
                let _ = self.agent.raw_command(Command::SetDown(down)).await;
            }
        }
    }

    /// Lets the probes look for listeners once the agent is in a fleet.
    pub(crate) async fn await_fleet(self: Arc<Self>, mut activity: watch::Receiver<()>) {
        loop {
            let now = self.agent.now();
            if self.agent.query(move |agent| !agent.fleets(now).is_empty()).await.unwrap_or(false) {
                self.probes.in_fleet.send_replace(true);
                return;
            }
            sleep(LOOK_INTERVAL).await;
            if activity.changed().await.is_err() {
                return;
            }
        }
    }
}
