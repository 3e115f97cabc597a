//! Tells the core which listed services are down.

use std::sync::Arc;

use homing_api::exposures::Target;
use homing_base::Service;
use homing_core::Command;
use homing_home::config::declaration::find_program;
use tokio::sync::watch;
use tokio::time::sleep;

use super::limits::LOOK_INTERVAL;
use super::probe::Probe;
use super::{Exposure, Exposures, named};

impl Exposures {
    /// Lists the services in the record whose every server is down.
    pub(super) fn down(&self) -> Vec<Service> {
        let is_down =
            |e: &Exposure| e.running.is_err() || e.probe.as_ref().is_some_and(Probe::is_down);
        let (mut services, table) = (self.advertised(), self.table.lock());
        services.retain(|name| {
            named(&table, name).next().is_some() && named(&table, name).all(|(_, e)| is_down(e))
        });
        services
    }

    /// Returns whether a service of this name is exposed, even if it could not start.
    pub(crate) fn has(&self, name: &Service) -> bool {
        named(&self.table.lock(), name).next().is_some()
    }

    /// Finds out without calling it whether a service has a target; `None` if that is not possible.
    pub(crate) fn is_target_up(&self, name: &Service) -> Option<bool> {
        let is_up = |exposure: &Exposure| match &exposure.entry.target {
            _ if exposure.running.is_err() => Some(false),
            Target::Directory { path } => Some(path.is_dir()),
            Target::Command { argv, .. } => {
                let program = std::path::Path::new(argv.first()?);
                let is_on_path = || find_program(&argv[0]).map(|_| true);
                program.is_absolute().then(|| program.is_file()).or_else(is_on_path)
            }
            _ => exposure.probe.as_ref()?.is_up(),
        };
        let states: Vec<_> = named(&self.table.lock(), name).map(|(_, e)| is_up(e)).collect();
        let is_one_up = states.contains(&Some(true));
        (is_one_up || !states.contains(&None)).then_some(is_one_up)
    }

    /// Tells the core whenever the services that are down differ from those `reported`.
    pub(super) async fn report_down(self: Arc<Self>, mut reported: Vec<Service>) {
        loop {
            self.probes.changed.notified().await;
            let down = self.down();
            if down != reported {
                reported.clone_from(&down);
                // This fails only if the agent has stopped.
                let _ = self.agent.raw_command(Command::SetDown(down)).await;
            }
        }
    }

    /// Lets the probes look for listeners once the agent is in a fleet.
    pub(super) async fn await_fleet(self: Arc<Self>, mut activity: watch::Receiver<()>) {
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
