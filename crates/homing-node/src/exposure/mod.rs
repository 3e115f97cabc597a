//! Exposes programs, sockets and directories to trusted peers as named, persistent services.
//!
//! ```text
//! expose ──► services.json ──► Listener ──► detect protocol ──► HTTP: web server or directory
//!    └► agent record                                        └─► bytes: socket or process
//! ```
//! Services are restored before the local API starts. Revoking a peer or removing a service resets
//! the affected streams. [`crate::streams`] does the access checks.
//!
//! Reading order: `file`, `serve`, `detect`, `http`, `headers`, `proxy`, `directory`, `process`.

mod announced;
mod connector;
mod context;
mod detect;
mod directory;
mod file;
mod headers;
mod http;
mod limits;
mod listing;
mod problem;
mod process;
mod proxy;
mod replay;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use homing_api::agent::Done;
use homing_api::exposures::{ExposeRequest, Exposed, Mode, ServiceView, Services, Target};
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_base::limits::SERVICES_MAX as RECORD_SERVICES_MAX;
use homing_base::{NodeId, Service};
use homing_core::Command;
use tokio::runtime::Handle;
use tracing::{info, warn};

use self::file::Entry;
use crate::handle::AgentHandle;
use crate::health::Health;
use crate::home::Home;
use crate::streams::Streams;
use crate::task;
use serve::RunningService;

/// The table of exposed services.
#[derive(Debug)]
pub(crate) struct Exposures {
    agent: AgentHandle,
    streams: Arc<Streams>,
    health: Arc<Health>,
    /// The services that the record lists regardless of what is exposed.
    configured: Vec<Service>,
    path: PathBuf,
    table: Mutex<BTreeMap<Service, Exposure>>,
    /// The reason the file is unusable. While it is set, changes are refused.
    damaged: Option<ApiError>,
    /// The ID of the next [`HeldExposure`].
    next_hold: AtomicU64,
    /// Serialises changes to the table and the file.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Exposure {
    entry: Entry,
    /// The ID of the guard that owns a temporary service.
    hold: Option<u64>,
    running: Result<RunningService, ApiError>,
}

impl Exposure {
    fn kept(&self) -> bool {
        self.hold.is_none()
    }
}

/// A service that is exposed until this is dropped.
#[derive(Debug)]
pub struct HeldExposure {
    exposures: Arc<Exposures>,
    name: Service,
    hold: u64,
    /// Allows the guard to be dropped outside the runtime.
    runtime: Handle,
}

impl Drop for HeldExposure {
    fn drop(&mut self) {
        let (exposures, name, hold) = (self.exposures.clone(), self.name.clone(), self.hold);
        self.runtime.spawn(async move {
            exposures.release(&name, hold).await;
        });
    }
}

impl Exposures {
    /// Loads the stored services without starting them.
    pub(crate) fn load(
        home: &Home,
        configured: Vec<Service>,
        agent: AgentHandle,
        streams: Arc<Streams>,
        health: Arc<Health>,
    ) -> Self {
        let path = home.services();
        let read = file::read(&path);
        let not_yet = || Err(ApiError::new(Code::Internal, "the node is still starting"));
        let (entries, damaged) = match read {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let exposure =
            |entry: Entry| (entry.name.clone(), Exposure { entry, hold: None, running: not_yet() });
        let table = Mutex::new(entries.into_iter().map(exposure).collect());
        let next_hold = AtomicU64::new(0);
        Self {
            agent,
            streams,
            health,
            configured,
            path,
            table,
            damaged,
            next_hold,
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the listed services, oldest first.
    fn listed(&self) -> Vec<Service> {
        let table = self.table();
        let mut listed: Vec<_> = table.values().filter(|e| !e.entry.unlisted).collect();
        listed.sort_by_key(|e| e.entry.since);
        listed.into_iter().map(|e| e.entry.name.clone()).collect()
    }

    fn usable(&self) -> Result<(), ApiError> {
        self.damaged.clone().map_or(Ok(()), Err)
    }

    fn save(&self, with: Option<&Entry>, without: Option<&Service>) -> Result<(), ApiError> {
        let table = self.table();
        let kept = table.values().filter(|e| e.kept()).map(|e| &e.entry);
        let kept = kept.filter(|e| with.is_none_or(|with| with.name != e.name));
        let kept = kept.filter(|e| without != Some(&e.name)).chain(with).cloned().collect();
        drop(table);
        file::write(&self.path, kept)
    }

    fn table(&self) -> std::sync::MutexGuard<'_, BTreeMap<Service, Exposure>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        let entry = self.checked(request)?;
        let _changing = self.changing.lock().await;
        self.usable()?;
        if let Some(view) = self.existing(&entry)? {
            return Ok(Exposed { schema: Schema::new(), changed: false, service: view });
        }
        let running = RunningService::start(&self.agent, &self.streams, &entry)?;
        if let Err(error) = self.save(Some(&entry), None) {
            running.stop(&self.streams).await;
            return Err(error);
        }
        Ok(self.insert(entry, None, running).await)
    }

    pub(crate) async fn expose_held(
        self: &Arc<Self>,
        request: ExposeRequest,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        let entry = self.checked(request)?;
        let _changing = self.changing.lock().await;
        if self.existing(&entry)?.is_some() {
            return Err(taken(&entry.name));
        }
        let (running, name) =
            (RunningService::start(&self.agent, &self.streams, &entry)?, entry.name.clone());
        let hold = self.next_hold.fetch_add(1, Ordering::Relaxed);
        // Create the guard first, so that a cancelled call cleans up.
        let held = HeldExposure { exposures: self.clone(), name, hold, runtime: Handle::current() };
        let exposed = self.insert(entry, Some(hold), running).await;
        Ok((exposed, held))
    }

    pub(crate) async fn unexpose(&self, name: &Service) -> Result<Done, ApiError> {
        self.usable()?;
        let _changing = self.changing.lock().await;
        let kept = self.table().get(name).map(Exposure::kept);
        let kept = kept.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("nothing is exposed as {name}"))
                .hint("homing expose list")
        })?;
        if kept {
            self.save(None, Some(name))?;
        }
        self.withdraw(name).await;
        Ok(Done { schema: Schema::new(), changed: true })
    }

    /// Removes a guard's service, unless a newer one has taken its name.
    async fn release(&self, name: &Service, hold: u64) {
        let _changing = self.changing.lock().await;
        let held = self.table().get(name).is_some_and(|e| e.hold == Some(hold));
        if held {
            self.withdraw(name).await;
        }
    }

    async fn withdraw(&self, name: &Service) {
        let removed = self.table().remove(name);
        if let Some(Exposure { running: Ok(running), .. }) = removed {
            running.stop(&self.streams).await;
        }
        info!(service = %name, "service removed");
        self.publish_services().await;
    }

    pub(crate) fn services(&self) -> Result<Services, ApiError> {
        self.usable()?;
        let advertised = self.advertised();
        let table = self.table();
        let services = table.values().map(|exposure| view(exposure, &advertised)).collect();
        Ok(Services { schema: Schema::new(), services })
    }

    /// Returns the services that `peer` may use, as a JSON array. See [`crate::service_list`].
    pub(crate) async fn service_list(&self, peer: NodeId, wanted: &Service) -> String {
        let now = self.agent.now();
        let grant = self.agent.query(move |agent| agent.peer(now, peer).trust.ours).await;
        let scope = grant.ok().flatten().map(|grant| grant.scope());
        let mut services = self.streams.services();
        let table = self.table();
        services.retain(|name| {
            let hidden = name.is_reserved() || table.get(name).is_some_and(|e| e.entry.unlisted);
            (name == wanted || !hidden) && scope.as_ref().is_some_and(|scope| scope.admits(name))
        });
        serde_json::json!(services).to_string()
    }

    /// Returns the services for the agent record: configured, registry and exposed.
    pub(crate) fn advertised(&self) -> Vec<Service> {
        let mut services = self.configured.clone();
        for service in self.listed() {
            if !services.contains(&service) {
                services.push(service);
            }
        }
        services.truncate(RECORD_SERVICES_MAX);
        services
    }

    /// Starts every stored service.
    pub(crate) fn restore(self: &Arc<Self>) {
        let entries: Vec<_> = self.table().values().map(|e| e.entry.clone()).collect();
        let mut failed = Vec::new();
        for entry in &entries {
            let running = RunningService::start(&self.agent, &self.streams, entry);
            if let Err(error) = &running {
                warn!(service = %entry.name, %error, "cannot expose a service");
                failed.push(format!("{}: {error}", entry.name));
            }
            if let Some(exposure) = self.table().get_mut(&entry.name) {
                exposure.running = running;
            }
        }
        failed.extend(
            self.damaged
                .iter()
                .map(|error| format!("{error}: {}", error.why.as_deref().unwrap_or_default())),
        );
        self.health.set("services_not_exposed", !failed.is_empty(), || failed.join("; "));
        if !entries.is_empty() {
            let exposures = self.clone();
            task::spawn(async move {
                let _changing = exposures.changing.lock().await;
                exposures.publish_services().await;
            });
        }
    }

    /// Updates the agent record. A failure is retried at the next change or start.
    async fn publish_services(&self) {
        let command = Command::SetServices(self.advertised());
        if let Err(error) = self.agent.command("the services", command).await {
            warn!(%error, "cannot list the services in the agent record");
        }
    }

    fn checked(&self, request: ExposeRequest) -> Result<Entry, ApiError> {
        let ExposeRequest { target, name, mode, keep_host, unlisted } = request;
        target.check()?;
        exists(&target)?;
        fits(&target, mode)?;
        let name = name.or_else(|| target.default_name()).ok_or_else(|| {
            ApiError::new(Code::Usage, format!("cannot derive a service name from {target}"))
                .hint("add --name SERVICE")
        })?;
        let since = Stamp(self.agent.now().wall);
        Ok(Entry { name, target, mode, keep_host, unlisted, since })
    }

    /// Returns the running service that is identical to `entry`, if any.
    fn existing(&self, entry: &Entry) -> Result<Option<ServiceView>, ApiError> {
        let advertised = self.advertised();
        let table = self.table();
        match table.get(&entry.name) {
            None if table.len() >= limits::SERVICES_MAX => {
                let message = format!("{} services are already exposed", limits::SERVICES_MAX);
                Err(ApiError::new(Code::LimitReached, message).hint("homing expose rm NAME"))
            }
            None => Ok(None),
            Some(before) if !before.entry.is_same(entry) || !before.kept() => {
                Err(taken(&entry.name))
            }
            Some(before) => Ok(before.running.is_ok().then(|| view(before, &advertised))),
        }
    }

    async fn insert(&self, entry: Entry, hold: Option<u64>, running: RunningService) -> Exposed {
        let name = entry.name.clone();
        info!(service = %name, target = %entry.target, "exposed");
        let exposure = Exposure { entry, hold, running: Ok(running) };
        self.table().insert(name.clone(), exposure);
        self.publish_services().await;
        let advertised = self.advertised();
        let table = self.table();
        let service = table.get(&name).map(|exposure| view(exposure, &advertised));
        let service = service.expect("nobody else changes the table now");
        Exposed { schema: Schema::new(), changed: true, service }
    }
}

fn taken(name: &Service) -> ApiError {
    ApiError::new(Code::AlreadyExists, format!("{name} is already exposed"))
        .hint(format!("choose another --name, or remove it first: homing expose rm {name}"))
}

fn view(exposure: &Exposure, advertised: &[Service]) -> ServiceView {
    let Exposure { entry, running, .. } = exposure;
    ServiceView {
        name: entry.name.clone(),
        target: entry.target.clone(),
        mode: entry.mode,
        protocol: protocol(entry),
        keep_host: entry.keep_host,
        listed: advertised.contains(&entry.name),
        kept: exposure.kept(),
        since: entry.since,
        streams: running.as_ref().map_or(0, RunningService::streams),
        error: running.as_ref().err().cloned(),
    }
}

/// Returns the protocol announced to peers. For a plain port it is not known in advance.
fn protocol(entry: &Entry) -> Protocol {
    match (&entry.target, entry.mode) {
        (Target::Url { .. } | Target::Directory { .. }, _) | (_, Mode::Http) => Protocol::Http,
        _ => Protocol::Bytes,
    }
}

/// Checks that a directory or program exists. A server may be started later.
fn exists(target: &Target) -> Result<(), ApiError> {
    match target {
        Target::Directory { path } if !path.is_dir() => {
            let message = format!("{} is not a directory", path.display());
            Err(ApiError::new(Code::Usage, message)
                .hint("use PORT, HOST:PORT, a URL, unix:/PATH, a directory, or -- CMD ARGS"))
        }
        Target::Command { cwd: Some(cwd), .. } if !cwd.is_dir() => {
            Err(ApiError::new(Code::Usage, format!("{} is not a directory", cwd.display())))
        }
        Target::Command { argv, .. } if argv[0].contains('/') => {
            // A relative path is resolved against the working directory.
            let from = match target {
                Target::Command { cwd: Some(cwd), .. } => cwd.join(&argv[0]),
                _ => PathBuf::from(&argv[0]),
            };
            let missing =
                || ApiError::new(Code::Usage, format!("cannot find the program {}", argv[0]));
            from.is_file().then_some(()).ok_or_else(missing)
        }
        Target::Command { argv, .. } if !on_path(&argv[0]) => {
            let message = format!("cannot find the program {} on the daemon's PATH", argv[0]);
            Err(ApiError::new(Code::Usage, message).hint("use its full path"))
        }
        _ => Ok(()),
    }
}

fn on_path(program: &str) -> bool {
    let runs = |path: PathBuf| {
        path.is_file() && nix::unistd::access(&path, nix::unistd::AccessFlags::X_OK).is_ok()
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| runs(folder.join(program)))
}

fn fits(target: &Target, mode: Mode) -> Result<(), ApiError> {
    let wrong = |what| Err(ApiError::new(Code::Usage, what));
    match (target, mode) {
        (Target::Command { .. }, Mode::Http) => wrong("--http cannot be used with a command"),
        (Target::Url { .. }, Mode::Tcp) => wrong("--tcp requires HOST:PORT, not a URL"),
        (Target::Directory { .. }, Mode::Tcp) => wrong("--tcp cannot be used with a directory"),
        _ => Ok(()),
    }
}
