//! Tells the core which port is behind each service, so that a fleet's rules about ports apply.

use homing_api::ApiError;
use homing_core::Command;
use homing_core::io::{ExposedPorts, FleetCommand};
use homing_streams::streams::Group;

use super::Exposures;
use super::file::Entry;
use super::serve::RunningService;

impl Exposures {
    /// Lists the ports behind the exposed services.
    pub fn ports(&self) -> ExposedPorts {
        let mut ports = ExposedPorts::new();
        for exposure in self.table.lock().values() {
            add(&mut ports, &exposure.entry);
        }
        ports
    }

    /// Starts a service once the core knows its port, so that no stream escapes a rule.
    pub(super) async fn start(
        &self,
        entry: &Entry,
        group: Option<Group>,
    ) -> Result<RunningService, ApiError> {
        self.report_ports(Some(entry)).await;
        let started = RunningService::start(&self.agent, &self.streams, &self.slots, entry, group);
        if started.is_err() {
            self.report_ports(None).await;
        }
        started
    }

    /// Reports the ports of the table and of a service that is `starting`, if they have changed.
    pub(super) async fn report_ports(&self, starting: Option<&Entry>) {
        let mut ports = self.ports();
        if let Some(entry) = starting {
            add(&mut ports, entry);
        }
        let before = self.reported_ports.lock().take();
        if before.as_ref() != Some(&ports) {
            // This fails only if the agent has stopped.
            let command = Command::Fleet(FleetCommand::ExposedPorts(ports.clone()));
            let _ = self.agent.raw_command(command).await;
        }
        *self.reported_ports.lock() = Some(ports);
    }
}

fn add(ports: &mut ExposedPorts, entry: &Entry) {
    if let Some(port) = entry.target.port() {
        ports.entry(entry.name.clone()).or_default().push(port);
    }
}
