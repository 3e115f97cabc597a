//! Exposes programs, sockets and directories to trusted peers as named, persistent services.
//!
//! ```text
//! expose ──► services.json ──► Listener ──► detect protocol ──► HTTP: web server or directory
//!    └► agent record                                        └─► bytes: socket or process
//! ```
//! Services start before the agent's first input. Revoking a peer or removing a
//! service resets the affected streams. [`homing_streams::streams`] does the access checks.
//!
//! Reading order: `file`, `serve`, `detect`, `http`, `headers`, `proxy`, `directory`,
//! `command`, `process`, `bridge`, `health`, `program`.

mod address;
mod admission;
mod announced;
mod bridge;
mod card;
mod changes;
mod checks;
mod command;
mod connector;
mod context;
mod continuing;
mod destination;
mod detect;
mod directory;
mod environment;
mod failures;
mod farewell;
mod file;
mod forwarded;
mod framing;
mod guard;
mod header_files;
mod headers;
mod health;
mod hold;
mod http;
mod imported;
mod inspection;
mod limits;
mod listing;
mod method_field;
mod origin;
mod overrides;
mod own_urls;
mod places;
mod planning;
mod ports;
mod probe;
mod problem;
mod process;
mod program;
mod protocols;
mod proxy;
mod query;
mod record;
mod replay;
mod requirements;
mod rest_binding;
mod roots;
mod run;
pub mod secret;
mod secret_files;
mod serve;
mod sessions;
mod sources;
mod staged;
mod startup;
mod task_owners;
mod tasks;
#[cfg(test)]
mod tests;
pub mod tools;
mod unnamed;
mod withheld;

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use homing_api::documents::{
    ExposeRequest, Exposed, ServiceOptions, ServiceSource, ServiceView, Services,
};
use homing_api::shown::{self, Reader};
use homing_api::streams::Protocol;
use homing_api::{ApiError, Schema, Stamp};
use homing_control::agent::{AgentHandle, blocking};
use homing_core::Command;
use homing_core::io::ExposedPorts;
use homing_home::health::Health;
use homing_home::home::Home;
use homing_home::outgoing::SecretFiles;
use homing_os::boxed;
use homing_streams::streams::{Group, Streams};
use homing_types::limits::SERVICES_MAX as RECORD_SERVICES_MAX;
use homing_types::{NodeId, Service, ServiceProtocol, ServiceProtocols};
use parking_lot::Mutex;
use tracing::{info, warn};

use self::file::Entry;
use self::health::probes::{Probe, Probes};
use self::process::Slots;
use self::task_owners::TaskOwners;
use crate::missing::Missing;
use serve::{Resources, RunningService};

pub use self::address::ProxyConnection;
pub use self::checks::check_services;
pub use self::health::sieve::sift_stdout;
pub use self::health::trial::ToolLister;
pub use self::hold::HeldExposure;
pub use self::hold::HoldOptions;
pub use self::program::Arrival;
pub use self::program::ProgramListener;
pub use self::requirements::{RequirementChange, Requirements};
pub use self::staged::StagedServices;
pub use self::startup::StartServices;

/// The table of exposed services.
#[derive(Debug)]
pub struct Exposures {
    agent: AgentHandle,
    streams: Arc<Streams>,
    health: Arc<Health>,
    requirements: Box<dyn Requirements>,
    /// The services that the record lists regardless of what is exposed.
    configured: Vec<Service>,
    path: PathBuf,
    table: Mutex<Table>,
    /// The names in the settings, with the source of that setting.
    declared: BTreeMap<Service, ServiceSource>,
    /// The saved services that those stand in for, which return when the setting is gone.
    hidden: BTreeMap<Service, Entry>,
    /// What the start could not add to the list or save.
    start_faults: Vec<String>,
    /// What the agent offered on its previous host and lacks here.
    pub missing: Arc<Missing>,
    /// The files that must not leave this agent, among them those of its services.
    pub secret_files: SecretFiles,
    probes: Probes,
    /// Wakes the check of the services' files.
    table_changed: tokio::sync::Notify,
    slots: Slots,
    task_owners: Arc<TaskOwners>,
    /// The reason the file is unusable. While it is set, changes are refused.
    damaged: Option<ApiError>,
    /// The ports that the core knows of; `None` if a report was interrupted.
    reported_ports: Mutex<Option<ExposedPorts>>,
    /// The ID of the next [`HeldExposure`].
    next_hold: AtomicU64,
    /// Serialises changes to the table and the file.
    changing: tokio::sync::Mutex<()>,
}

/// A service's name and, if it is temporary, the ID of its hold. The holds of a group share a name.
type Key = (Service, Option<u64>);

#[derive(Debug)]
struct Exposure {
    entry: Entry,
    running: Result<RunningService, ApiError>,
    /// Watches the server until it is dropped.
    _probe: Option<Probe>,
}

type Table = BTreeMap<Key, Exposure>;

/// Returns the exposures of one service.
fn named<'a>(table: &'a Table, name: &Service) -> btree_map::Range<'a, Key, Exposure> {
    table.range((name.clone(), None)..=(name.clone(), Some(u64::MAX)))
}

impl Exposures {
    /// Loads the stored services without starting them.
    pub fn load(
        home: &Home,
        configured: Vec<Service>,
        agent: AgentHandle,
        streams: Arc<Streams>,
        health: Arc<Health>,
        requirements: Box<dyn Requirements>,
    ) -> Self {
        let path = home.services();
        // A damaged file does not stop the agent, but no change is allowed while it is so.
        let (entries, damaged) = match file::read(&path) {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(error)),
        };

        let exposure = |entry: Entry| ((entry.name.clone(), None), Exposure::pending(entry));
        let table = Mutex::new(entries.into_iter().map(exposure).collect());
        let next_hold = AtomicU64::new(0);
        let changing = tokio::sync::Mutex::default();

        Self {
            agent,
            streams,
            missing: Arc::new(Missing::load(home.missing(), health.clone())),
            health,
            requirements,
            configured,
            path,
            table,
            declared: BTreeMap::new(),
            hidden: BTreeMap::new(),
            start_faults: Vec::new(),
            secret_files: SecretFiles::default(),
            probes: Probes::default(),
            table_changed: tokio::sync::Notify::new(),
            slots: Slots::default(),
            task_owners: TaskOwners::load(home.task_owners()),
            damaged,
            reported_ports: Mutex::new(Some(ExposedPorts::new())),
            next_hold,
            changing,
        }
    }

    /// Registers a service whose program accepts its streams itself.
    ///
    /// # Errors
    /// Those of [`Streams::listen`].
    pub fn listen(
        &self,
        service: Service,
        protocol: Protocol,
        group: Option<Group>,
        shared_tasks: bool,
    ) -> Result<ProgramListener, ApiError> {
        ProgramListener::new(&self.resources(), service, protocol, group, shared_tasks)
    }

    /// Returns the listed services, oldest first.
    fn listed(&self) -> Vec<Service> {
        let table = self.table.lock();
        let mut listed: Vec<_> = table.values().filter(|e| !e.entry.options.unlisted).collect();
        listed.sort_by_key(|e| e.entry.since);
        listed.into_iter().map(|e| e.entry.name.clone()).collect()
    }

    fn resources(&self) -> Resources<'_> {
        let Self { agent, streams, slots, task_owners, secret_files, .. } = self;
        Resources { agent, streams, slots, task_owners, secret_files }
    }

    fn usable(&self) -> Result<(), ApiError> {
        self.damaged.clone().map_or(Ok(()), Err)
    }

    async fn save(&self, with: Option<&Entry>, without: Option<&Service>) -> Result<(), ApiError> {
        let path = self.path.clone();
        let entries = self.lasting_entries(with, without);
        blocking(move || {
            let unused = file::unused_imports(&path, &entries);
            file::write(&path, entries)?;
            for file in unused {
                // A file that stays is private, and the next import overwrites it.
                let _ = std::fs::remove_file(file);
            }
            Ok(())
        })
        .await?
    }

    fn lasting_entries(&self, with: Option<&Entry>, without: Option<&Service>) -> Vec<Entry> {
        let table = self.table.lock();
        let kept = table.iter().filter(|((_, hold), _)| hold.is_none()).map(|(_, e)| &e.entry);
        let kept =
            kept.filter_map(|e| if e.is_declared { self.hidden.get(&e.name) } else { Some(e) });
        let kept = kept.filter(|e| with.is_none_or(|with| with.name != e.name));
        kept.filter(|e| without != Some(&e.name)).chain(with).cloned().collect()
    }

    /// Removes an exposure if it is still there, and lets its streams run for up to `drain`.
    async fn withdraw(&self, key: &Key, drain: Duration) {
        let Some(Exposure { entry, running, .. }) = self.table.lock().remove(key) else { return };
        if let Ok(running) = running {
            running.stop(&self.streams, drain).await;
        }
        self.release_requirement(&entry.name).await;
        info!(service = %entry.name, "service removed");
        self.publish_services().await;
    }

    /// Lists the exposed services, merging those that share a name.
    pub fn services(&self) -> Result<Services, ApiError> {
        self.usable()?;
        let advertised = self.advertised();

        let mut services: Vec<ServiceView> = Vec::new();
        for (key, exposure) in self.table.lock().iter() {
            let view = view(key, exposure, &advertised);
            match services.last_mut().filter(|last| last.name == view.name) {
                Some(shared) => {
                    shared.streams += view.streams;
                    // A shared service has an error only if all who hold it have one.
                    shared.error = view.error.and(shared.error.take());
                }
                None => services.push(view),
            }
        }

        let having = |option: fn(&ServiceOptions) -> bool| {
            let table = self.table.lock();
            let entries = table.values().map(|it| &it.entry).filter(|it| option(&it.options));
            let names: BTreeSet<_> = entries.map(|it| it.name.clone()).collect();
            names.into_iter().collect()
        };

        Ok(Services {
            schema: Schema::new(),
            services,
            allow_roots: having(|options| options.allow_roots),
            sticky: having(|options| options.sticky),
            header_files: Some(self.header_files()),
            declared: self.declared.clone(),
        })
    }

    /// Returns the services that `peer` may use, as a JSON array. See [`homing_streams::service_list`].
    #[boxed]
    pub async fn service_list(&self, peer: NodeId, wanted: &Service) -> String {
        serde_json::json!(self.usable_by(peer, wanted).await).to_string()
    }

    /// Returns the same services, each with the protocol that was stated for it.
    #[boxed]
    pub async fn protocols_for(
        &self,
        peer: NodeId,
        wanted: &Service,
    ) -> BTreeMap<Service, Option<ServiceProtocol>> {
        let services = self.usable_by(peer, wanted).await;
        let table = self.table.lock();
        let stated = |name: &Service| named(&table, name).find_map(|(_, it)| it.entry.speaks);
        services.iter().map(|name| (name.clone(), stated(name))).collect()
    }

    async fn usable_by(&self, peer: NodeId, wanted: &Service) -> Vec<Service> {
        let (now, mut services) = (self.agent.now(), self.streams.services());
        services.retain(|name| {
            let is_unlisted =
                || named(&self.table.lock(), name).any(|(_, e)| e.entry.options.unlisted);
            name == wanted || !(name.is_reserved() || is_unlisted())
        });
        let permitted = self.agent.query(move |agent| {
            let access = agent.access(now, peer);
            services.retain(|name| access.incoming(name).is_permitted());
            services
        });
        permitted.await.unwrap_or_default()
    }

    /// Returns the protocol of any service, exposed or not.
    pub fn protocol_of(&self, service: &Service) -> Option<Protocol> {
        self.streams.protocol_of(service)
    }

    /// Returns the services for the agent record: configured, registry and exposed.
    pub fn advertised(&self) -> Vec<Service> {
        let mut services = self.configured.clone();
        for service in self.listed() {
            if !services.contains(&service) {
                services.push(service);
            }
        }
        services.truncate(RECORD_SERVICES_MAX);
        services
    }

    /// Updates the agent record. A failure is retried at the next change or start.
    async fn publish_services(&self) {
        self.note_secret_files();
        self.report_ports(None).await;
        if let Err(error) = self.agent.command("the services", self.listing()).await {
            warn!(%error, "cannot list the services in the agent record");
        }
        self.report_unexposed();
        self.probes.changed.notify_one();
        self.table_changed.notify_one();
    }

    /// Returns the command that lists the services in the agent record.
    fn listing(&self) -> Command {
        let is_held =
            |name: &Service| named(&self.table.lock(), name).any(|(key, _)| key.1.is_some());
        let (held, lasting): (Vec<_>, Vec<_>) = self.advertised().into_iter().partition(is_held);
        let stated = |it: &Exposure| Some((it.entry.name.clone(), it.entry.speaks?));
        let protocols: ServiceProtocols = self.table.lock().values().filter_map(stated).collect();
        if held.is_empty() && protocols.is_empty() {
            return Command::SetServices(lasting);
        }
        Command::DescribeServices { lasting, held, protocols }
    }

    fn checked(&self, request: ExposeRequest) -> Result<Entry, ApiError> {
        checks::check(&request)?;
        let target = &request.target;
        let others: Vec<_> = self.table.lock().values().map(|it| it.entry.clone()).collect();
        let name = request.service()?;
        Streams::expect_unreserved(&name)?;
        for other in others.iter().filter(|other| other.name != name) {
            let other = (&other.target, &other.options);
            withheld::check_unserved(&[(target, &request.options), other])?;
        }
        Ok(Entry::new(name, request, Stamp(self.agent.now().wall)))
    }

    async fn insert(&self, entry: Entry, hold: Option<u64>, running: RunningService) -> Exposed {
        let key = (entry.name.clone(), hold);
        info!(service = %entry.name, target = %shown::target(&entry.target, Reader::Others), "exposed");
        self.missing.settle(&entry.name);
        if hold.is_some() {
            // A program that holds a service is running, and expects no requests but its callers'.
            running.monitor.skip_trials();
        }
        let _probe = Some(self.probes.start(&running));
        self.table.lock().insert(key.clone(), Exposure { entry, running: Ok(running), _probe });
        self.publish_services().await;
        self.exposed(&key, true)
    }

    fn exposed(&self, key: &Key, changed: bool) -> Exposed {
        let advertised = self.advertised();
        let table = self.table.lock();
        let service = table.get(key).map(|exposure| view(key, exposure, &advertised));
        let service = service.expect("nobody else changes the table now");
        Exposed {
            schema: Schema::new(),
            changed,
            replaced: Vec::new(),
            withheld: Vec::new(),
            service,
            plan: None,
        }
    }
}

fn view((_, hold): &Key, exposure: &Exposure, advertised: &[Service]) -> ServiceView {
    let Exposure { entry, running, .. } = exposure;
    ServiceView {
        name: entry.name.clone(),
        target: shown::target(&entry.target, Reader::Owner),
        options: entry.options.shown(),
        protocol: entry.protocol(),
        listed: advertised.contains(&entry.name),
        kept: hold.is_none(),
        source: Some(hold.map_or(entry.source, |_| ServiceSource::Held)),
        since: entry.since,
        streams: running.as_ref().map_or(0, RunningService::streams),
        error: exposure.fault(),
        speaks: entry.speaks,
        require: None,
        shares: Vec::new(),
    }
}
