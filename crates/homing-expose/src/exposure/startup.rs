//! Brings the list of services up to date, and starts them before the agent's first input.
//!
//! ```text
//! services.json ──► the setting `expose`, for this run ──► staged `--expose` flags, for good
//! ```
//! A later step wins for the names that it has. No fault of a service fails the start.

use std::sync::Arc;

use homing_api::documents::{ExposeRequest, ServiceSource};
use homing_api::{ApiError, Code, Stamp};
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_home::config::declaration::{Declaration, EXPOSE, reason};
use homing_home::config::{Layers, OfferSettings, SavedFlags};
use homing_home::home::Home;
use homing_os::clock;
use tokio::sync::watch;
use tracing::warn;

use super::checks::check_options;
use super::file::{self, Entry};
use super::limits::{CHANGES_SHOWN, SERVICES_MAX};
use super::process::Slots;
use super::serve::RunningService;
use super::withheld::check_unserved;
use super::{Exposure, Exposures, StagedServices, sources};

/// What a start adds to the saved services.
#[derive(Debug)]
pub struct StartServices {
    declared: Vec<ExposeRequest>,
    source: ServiceSource,
    staged: StagedServices,
    /// Whether `staged` includes the services that 0.3.0 kept in `up.toml`.
    has_saved_flags: bool,
    faults: Vec<String>,
    slots: Slots,
}

impl StartServices {
    /// Reads the settings and the staged flags, without changing anything.
    pub fn read(home: &Home, layers: &Layers, offers: &OfferSettings) -> Self {
        let mut declared: Vec<_> =
            offers.services.iter().cloned().map(Declaration::into_request).collect();
        let (mut staged, faults) = match StagedServices::read(home) {
            Ok(staged) => (staged, Vec::new()),
            Err(error) => (StagedServices::default(), vec![reason(error)]),
        };
        let has_saved_flags = SavedFlags::read(home).is_ok_and(|it| it.has_services_of(layers));
        if has_saved_flags {
            let services = std::mem::take(&mut declared);
            staged = StagedServices { clears: false, services }.followed_by(staged);
        }
        let source = layers.source_of(EXPOSE);
        Self { declared, source, staged, has_saved_flags, faults, slots: Slots::new(offers) }
    }

    /// Lists the services in the order in which they apply.
    pub fn requests(&self) -> impl Iterator<Item = &ExposeRequest> {
        self.declared.iter().chain(&self.staged.services)
    }
}

impl Exposure {
    pub(super) fn pending(entry: Entry) -> Self {
        let running = Err(ApiError::new(Code::Internal, "the node is still starting"));
        Self { entry, running, _probe: None }
    }
}

impl Exposures {
    /// Applies the settings and the staged flags, and reports what they remove or change.
    #[must_use]
    pub fn starting_with(mut self, home: &Home, start: StartServices) -> Self {
        let StartServices { declared, source, staged, has_saved_flags, faults, slots } = start;
        (self.slots, self.start_faults) = (slots, faults);
        let mut changes = Vec::new();

        self.table.get_mut().retain(|(name, _), it| {
            let is_removed = staged.removes(name, it.entry.source);
            changes.extend(is_removed.then(|| format!("removed {name}, which came from --expose")));
            !is_removed
        });

        // The flags come after the settings, so that they win for a name that both have.
        for request in declared {
            changes.extend(self.enter(request, Some(source)));
        }
        let has_staged = !staged.is_empty();
        for request in staged.services {
            changes.extend(self.enter(request, None));
        }
        changes.extend(self.no_longer_declared());

        if has_staged && let Err(error) = self.save_staged(home, has_saved_flags) {
            self.start_faults.push(format!("--expose is not saved: {}", reason(error)));
        }

        if !changes.is_empty() {
            let text = changes.join("; ");
            warn!("this start {text}");
            let until = clock::since_boot().after(CHANGES_SHOWN);
            self.health.raise_until("services_changed", text, until);
        }
        self
    }

    /// Enters a service from a `setting`, or else from a flag, and describes what that changes.
    fn enter(&mut self, request: ExposeRequest, setting: Option<ServiceSource>) -> Option<String> {
        let name = request.name.clone()?;
        let (key, table) = ((name.clone(), None), self.table.get_mut());
        if table.len() >= SERVICES_MAX && !table.contains_key(&key) {
            self.start_faults.push(format!("{name}: {SERVICES_MAX} services are already exposed"));
            return None;
        }
        let mut entry = Entry::new(name.clone(), request, Stamp(self.agent.now().wall));
        entry.source = setting.unwrap_or(ServiceSource::Flag);
        entry.is_declared = setting.is_some();
        let old = table.remove(&key).map(|it| it.entry);
        let differences = old.as_ref().map_or_else(Vec::new, |old| {
            entry.succeed(old);
            entry.differences(old)
        });
        table.insert(key, Exposure::pending(entry));
        if let Some(source) = setting {
            self.declared.insert(name.clone(), source);
            self.hidden.extend(old.map(|old| (name.clone(), old)));
        }
        let cause = setting.map_or("--expose", ServiceSource::place);
        (!differences.is_empty())
            .then(|| format!("changed {name} as {cause} says: {}", differences.join(", ")))
    }

    /// Describes the services that the previous start took from the settings, and this one does not.
    fn no_longer_declared(&self) -> Vec<String> {
        let before = sources::read(&self.path).declared;
        if let Err(error) = sources::update(&self.path, |it| it.declared.clone_from(&self.declared))
        {
            warn!(%error, "cannot record which services come from the settings");
        }
        let gone = before.iter().filter(|(name, _)| !self.has(name));
        gone.map(|(name, it)| format!("removed {name}, which came from {}", it.place())).collect()
    }

    /// Saves the list before it forgets the flags, so that a crash only repeats them.
    fn save_staged(&self, home: &Home, has_saved_flags: bool) -> Result<(), ApiError> {
        self.usable()?;
        file::write(&self.path, self.lasting_entries(None, None))?;
        if has_saved_flags {
            SavedFlags::forget_services(home).map_err(|error| ApiError::from(&error))?;
        }
        StagedServices::default().write(home)
    }

    /// Keeps the health item about services that could not start current.
    pub(super) fn report_unexposed(&self) {
        let fault =
            |it: &Exposure| Some(format!("{}: {}", it.entry.name, it.running.as_ref().err()?));
        let mut faults: Vec<_> = self.table.lock().values().filter_map(fault).collect();
        faults.extend(self.damaged.clone().map(reason));
        faults.extend_from_slice(&self.start_faults);
        self.health.set("services_not_exposed", !faults.is_empty(), || faults.join("; "));
    }

    /// Starts every service, and returns the commands that must precede the agent's first input.
    pub fn restore(self: &Arc<Self>, fleet_activity: watch::Receiver<()>) -> Vec<Command> {
        self.report_backends(None);
        self.note_secret_files();

        let entries: Vec<_> = self.table.lock().values().map(|it| it.entry.clone()).collect();
        for exposure in self.table.lock().values_mut() {
            let entry = &exposure.entry;
            self.missing.settle(&entry.name);
            // A declared directory may hold the header file of a saved service, or the reverse.
            let unserved =
                entries.iter().try_for_each(|it| check_unserved(&[(&entry.target, &it.options)]));
            exposure.running = unserved
                .and(check_declared(entry))
                .and_then(|()| RunningService::start(self.resources(), entry, None));
            match &exposure.running {
                Ok(running) => {
                    if let Some(upstream) = &running.upstream {
                        upstream.check_listener();
                    }
                    exposure._probe = Some(self.probes.start(running));
                }
                Err(error) => {
                    warn!(service = %entry.name, %error, "cannot expose a service");
                }
            }
        }

        for name in &self.configured {
            self.missing.settle(name);
        }
        self.report_unexposed();

        let (ports, down) = (self.ports(), self.down());
        *self.reported_ports.lock() = Some(ports.clone());
        self.agent.spawn(self.clone().report_down(down.clone()));
        self.agent.spawn(self.clone().await_fleet(fleet_activity));
        self.agent.spawn(self.clone().watch_files());

        let mut commands = vec![self.listing()];
        commands.extend(
            (!ports.is_empty()).then_some(Command::Fleet(FleetCommand::ExposedPorts(ports))),
        );
        commands.extend((!down.is_empty()).then_some(Command::SetDown(down)));
        commands
    }
}

/// Checks a service from the settings. Any other was checked when it was exposed.
fn check_declared(entry: &Entry) -> Result<(), ApiError> {
    if !entry.is_declared {
        return Ok(());
    }
    let plain = ExposeRequest::new(entry.target.clone(), None);
    check_options(&ExposeRequest {
        options: entry.options.clone(),
        protocol: entry.speaks,
        ..plain
    })
}
