//! Starts the declared and the stored services before the agent handles its first input.

use std::sync::Arc;

use homing_api::exposures::Target;
use homing_api::{ApiError, Code, Stamp};
use homing_base::Service;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_home::config::declaration::{Declaration, EXPOSE};
use homing_home::config::{ConfigError, Layers, OfferSettings};
use tokio::sync::watch;
use tracing::warn;

use super::checks::check_declared;
use super::file::Entry;
use super::process::Slots;
use super::secret::checks::check_unserved;
use super::serve::RunningService;
use super::{Exposure, Exposures};

/// Services whose targets are valid. A server among them need not be running.
#[derive(Debug, Default)]
pub struct DeclaredServices {
    /// Every service that the settings declare.
    pub all: Vec<Declaration>,
    /// How the user changes them.
    pub hint: String,
    slots: Slots,
}

impl DeclaredServices {
    /// Reads the services from the settings and checks their targets.
    pub fn read(layers: &Layers, offers: &OfferSettings) -> Result<Self, ConfigError> {
        let all = offers.services.clone();
        check_declared(&all).map_err(|why| layers.refuse(EXPOSE, why))?;
        Ok(Self { all, hint: layers.how_to_redeclare(EXPOSE), slots: Slots::new(offers) })
    }
}

impl Exposure {
    pub(super) fn pending(entry: Entry) -> Self {
        let running = Err(ApiError::new(Code::Internal, "the node is still starting"));
        Self { entry, running, probe: None }
    }
}

impl Exposures {
    /// Adds the declared services. Each hides a stored service of the same name.
    pub fn with_declared(mut self, declared: DeclaredServices) -> Self {
        let since = Stamp(self.agent.now().wall);
        for declaration in declared.all {
            let name = declaration.name;
            let mut entry = Entry::new(name.clone(), declaration.request, since);
            // As for `homing expose`, equivalent paths count as the same target.
            if let Target::Directory { path } = &mut entry.target
                && let Ok(canonical) = path.canonicalize()
            {
                *path = canonical;
            }
            let stored =
                self.table.get_mut().insert((name.clone(), None), Exposure::pending(entry));
            self.declared.insert(name, stored.map(|stored| stored.entry));
        }
        self.redeclare_hint = declared.hint;
        self.slots = declared.slots;
        self
    }

    /// Fails if `name` is declared, because a change would be undone by the next start.
    pub(super) fn expect_undeclared(&self, name: &Service) -> Result<(), ApiError> {
        if !self.declared.contains_key(name) {
            return Ok(());
        }
        Err(ApiError::new(Code::AlreadyExists, format!("{name} is a declared service"))
            .why("every start exposes it as declared")
            .hint(self.redeclare_hint.clone()))
    }

    /// Starts every service, and returns the commands that must precede the agent's first input.
    pub fn restore(self: &Arc<Self>, fleet_activity: watch::Receiver<()>) -> Vec<Command> {
        self.report_backends(None);
        let mut failed = Vec::new();
        let entries: Vec<_> = self.table.lock().values().map(|it| it.entry.clone()).collect();
        for exposure in self.table.lock().values_mut() {
            let entry = &exposure.entry;
            self.missing.settle(&entry.name);
            // A declared directory may hold the header file of a saved service, or the reverse.
            let unserved = entries.iter().try_for_each(|it| {
                check_unserved(&[(&entry.target, it.options.header_file.as_deref())])
            });
            exposure.running = unserved.and_then(|()| {
                RunningService::start(&self.agent, &self.streams, &self.slots, entry, None)
            });
            match &exposure.running {
                Ok(running) => {
                    if let Some(upstream) = &running.upstream {
                        upstream.check_listener();
                    }
                    exposure.probe = self.probe(entry, running);
                }
                Err(error) => {
                    warn!(service = %entry.name, %error, "cannot expose a service");
                    failed.push(format!("{}: {error}", entry.name));
                }
            }
        }
        for name in &self.configured {
            self.missing.settle(name);
        }
        if let Some(error) = &self.damaged {
            failed.push(format!("{error}: {}", error.why.as_deref().unwrap_or_default()));
        }
        self.health.set("services_not_exposed", !failed.is_empty(), || failed.join("; "));
        let (ports, down) = (self.ports(), self.down());
        *self.reported_ports.lock() = Some(ports.clone());
        self.agent.spawn(self.clone().report_down(down.clone()));
        self.agent.spawn(self.clone().await_fleet(fleet_activity));
        self.agent.spawn(self.clone().watch_header_files());
        let mut commands = vec![self.listing()];
        commands.extend(
            (!ports.is_empty()).then_some(Command::Fleet(FleetCommand::ExposedPorts(ports))),
        );
        commands.extend((!down.is_empty()).then_some(Command::SetDown(down)));
        commands
    }
}
