//! Reports what is behind each service: its port to the core, and its backend to the permits.

use homing_api::ApiError;
use homing_api::exposures::{Mode, Target};
use homing_core::Command;
use homing_core::io::{ExposedPorts, FleetCommand};
use homing_streams::streams::Group;
use homing_types::permit::Backend;
use url::Url;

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
        let started = RunningService::start(self.resources(), entry, group);
        if started.is_err() {
            self.report_ports(None).await;
        }
        started
    }

    /// Reports the ports of the table and of a service that is `starting`, if they have changed.
    pub(super) async fn report_ports(&self, starting: Option<&Entry>) {
        self.report_backends(starting);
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

    /// Reports the backends of the table and of a service that is `starting`.
    pub(super) fn report_backends(&self, starting: Option<&Entry>) {
        let table = self.table.lock();
        let exposed = table.values().map(|exposure| &exposure.entry);
        // The last of a name counts, and one that fails to start must not replace one that runs.
        let all: Vec<_> = starting.into_iter().chain(exposed).collect();
        let backends = all.iter().map(|entry| (entry.name.clone(), backend(entry, &all)));
        self.streams.set_backends(backends.collect());
    }
}

fn backend(entry: &Entry, all: &[&Entry]) -> Backend {
    match (&entry.target, entry.options.mode) {
        (Target::Command { .. }, _) => Backend::Stdio,
        (Target::Tcp { .. } | Target::Unix { .. }, Mode::Tcp) => Backend::Bytes,
        (target, _) => {
            // A service that is a port number has the rules of the names for that port.
            let number = entry.name.as_str().parse::<u16>().ok();
            let ports = number.into_iter().chain(number.and_then(|_| target.port()));
            let names =
                ports.flat_map(|p| all.iter().filter(move |it| it.target.port() == Some(p)));
            let mut inherited: Vec<_> = names.map(|name| base(&name.target)).collect();
            inherited.sort();
            inherited.dedup();
            Backend::Web { base: base(target), inherited }
        }
    }
}

fn base(target: &Target) -> String {
    let Target::Url { url } = target else { return String::new() };
    Url::parse(url).map_or_default(|url| url.path().trim_end_matches('/').to_owned())
}

fn add(ports: &mut ExposedPorts, entry: &Entry) {
    if let Some(port) = entry.target.port() {
        ports.entry(entry.name.clone()).or_default().push(port);
    }
}
