//! Predicts whether a daemon can start, for `homing restart` and `homing config validate`.
//!
//! [`check`] follows the steps of a start with the same code, but writes nothing, keeps no port and
//! tolerates a daemon that is running in the same home.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_audit::{anchoring, attestation};
use homing_discovery::registry::{self, RegistryStartError};
use homing_expose::exposure::check_services;
use homing_expose::tun::Interface;
use homing_fleet::startup;
use homing_home::config::declaration::EXPOSE;
use homing_home::config::{
    ConfigError, Layers, OfferSettings, RegistryDatabase, Settings, TunConfig,
};
use homing_home::home::{Home, HomeError};
use homing_home::identity_file::{self, IdentityFileError};
use homing_home::store::{self, Store};
use homing_http::{Outbound, Variables};
use homing_os::clock::Clock;
use homing_transport::relay_book::RelayBook;
use homing_transport::{Proxy, TransportError};
use homing_types::fleet::Token;
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{Address, Certificate, IdentityKey, Record, Wall};
use nix::unistd::{AccessFlags, access};

use crate::declared::DeclaredCard;
use crate::start_error::StartError;

/// Everything that a start depends on.
#[derive(Debug)]
pub struct Start<'a> {
    /// The home directory.
    pub home: &'a Home,
    /// The settings from all sources.
    pub layers: &'a Layers,
    /// The proxy and certificate variables.
    pub variables: &'a Variables,
    /// The invitation that must be accepted, if any.
    pub token: Option<&'a Token>,
    /// The daemon that stops before this start, if any.
    pub predecessor: Predecessor,
}

/// The resources that a running daemon will release.
#[derive(Debug, Default)]
pub struct Predecessor {
    /// Its TCP ports.
    pub tcp_ports: Vec<u16>,
    /// Its UDP ports.
    pub udp_ports: Vec<u16>,
    /// Whether it has a network interface.
    pub has_interface: bool,
    /// Whether its successor may have privileges that this process lacks.
    pub may_be_privileged: bool,
}

/// Checks that a daemon could start, and returns the settings that it would fail to apply.
///
/// # Errors
/// Returns the error with which the start would fail.
pub async fn check(start: &Start<'_>) -> Result<Vec<ConfigError>, StartError> {
    let mut config = homing_home::config::ticket_relays::adopt(Settings::parse(start.layers)?);
    let mut defects = start.layers.ignored(&config);
    let home = with_configured_identity(start.home.clone(), &config)?;
    check_home(&home)?;
    DeclaredCard::read(start.layers, &config.offers)?;
    defects.extend(check_targets(start.layers, &config.offers).err());

    let tokens = startup::apply_routes(&home, start.token, &mut config);
    let mut relays = config.relays.clone();
    relays.extend(tokens.into_values().flat_map(|token| token.relays));
    let outbound = Outbound::new(start.variables);
    Proxy::for_relays(&outbound.proxies, &relays)?;
    RelayBook::trusting(&relays, outbound.authorities)?;

    // A key that is generated here only stands in for the one that a first start would create.
    let key = existing_identity(&home)?.unwrap_or_else(identity_file::generate);
    start.layers.check_owner(&config.dht, key.node_id())?;
    let now = Clock::start().now();
    if home.database().exists() {
        store::verify(&home.database(), Some(key.node_id()), now)?;
    }
    let stored = store::peek_record(&home.database(), key.node_id());
    check_key(&key, stored.as_ref())?;
    check_date(&key, stored.as_ref(), now.wall)?;

    if config.relay.enabled {
        homing_relay::role::check(&config.relay, &home)?;
    }
    registry::check(&config.registry, &home).await?;
    let ports = Ports::new(&start.predecessor).bind_required(&config)?;
    if !start.predecessor.has_interface {
        match open_interface(&config.tun, &key) {
            Err(StartError::Tun { source, .. }) if start.predecessor.excuses(&source) => {}
            opened => drop(opened?),
        }
    }

    // This judges a token by the notices that it carries; a later revocation shows at the start.
    if let Some(token) = start.token {
        startup::rehearse(now, token, &key, &config)?;
    }

    defects.extend(optional_ports(start.layers, &config, ports));
    defects.extend(anchoring::defect(start.layers, &config));
    defects.extend(attestation::defects(start.layers, &config.attest, home.dir()));
    Ok(defects)
}

/// Checks that the declared services could be exposed and the declared card published.
///
/// # Errors
/// [`ConfigError::Value`] for the first that could not.
pub fn check_declared(layers: &Layers) -> Result<(), ConfigError> {
    let offers = OfferSettings::parse(layers)?;
    check_targets(layers, &offers)?;
    DeclaredCard::read(layers, &offers).map(drop)
}

fn check_targets(layers: &Layers, offers: &OfferSettings) -> Result<(), ConfigError> {
    let all: Vec<_> = offers.services.iter().map(|it| it.request.clone()).collect();
    check_services(&all).map_err(|why| layers.refuse(EXPOSE, why))
}

/// Checks that `key` is not older than the one that signed the identity's stored record.
///
/// # Errors
/// [`StartError::KeyReplaced`].
pub fn check_key(key: &IdentityKey, stored: Option<&Record>) -> Result<(), StartError> {
    match stored.and_then(Record::certificate) {
        Some(later) if later.generation() > key.generation() => {
            Err(StartError::KeyReplaced(later.clone()))
        }
        _ => Ok(()),
    }
}

/// Checks that a new working key is not from a machine whose clock was ahead. No peer would accept
/// it before its date, and no earlier key could replace it. The key that signed the stored record
/// passes, so that an agent starts on a machine whose clock is not set yet.
///
/// # Errors
/// [`StartError::KeyFromFuture`].
pub fn check_date(key: &IdentityKey, stored: Option<&Record>, now: Wall) -> Result<(), StartError> {
    let is_new = key.certificate() != stored.and_then(Record::certificate);
    match key.certificate().map(Certificate::issued) {
        Some(issued) if is_new && issued > now.after(CLOCK_SKEW_MAX) => {
            Err(StartError::KeyFromFuture(issued))
        }
        _ => Ok(()),
    }
}

/// Applies the configured key file, which must exist; only the default one is ever generated.
pub(crate) fn with_configured_identity(home: Home, config: &Settings) -> Result<Home, StartError> {
    let Some(file) = config.identity.as_ref().filter(|_| !home.names_identity()) else {
        return Ok(home);
    };
    let path = home.dir().join(file);
    match path.try_exists() {
        Ok(false) => Err(IdentityFileError::Missing { path }.into()),
        _ => Ok(home.with_identity(path)),
    }
}

/// Loads the home's identity, or returns `None` if the home has never had any.
pub(crate) fn existing_identity(home: &Home) -> Result<Option<IdentityKey>, StartError> {
    let path = home.identity();
    match identity_file::load(&path) {
        Err(IdentityFileError::Missing { .. }) => match Store::owner(&home.database())? {
            Some(owner) => Err(StartError::IdentityLost { path, owner }),
            None => Ok(None),
        },
        loaded => Ok(Some(loaded?)),
    }
}

/// Loads the home's identity, or generates one if the home has never had any. Also returns
/// whether it is new.
pub(crate) fn load_or_create(home: &Home) -> Result<(IdentityKey, bool), StartError> {
    if let Some(key) = existing_identity(home)? {
        return Ok((key, false));
    }
    let key = identity_file::generate();
    identity_file::create(&home.identity(), &key)?;
    tracing::info!(me = %key.node_id().fmt_short(), "new identity");
    Ok((key, true))
}

/// Lists the database files that a node opens.
pub(crate) fn databases(home: &Home, config: &Settings) -> impl Iterator<Item = PathBuf> + use<> {
    let is_embedded =
        config.registry.enabled && config.registry.database == RegistryDatabase::Embedded;
    std::iter::once(home.database()).chain(is_embedded.then(|| home.registry()))
}

/// Describes what the databases have lost since they were last open.
pub(crate) fn losses(home: &Home, config: &Settings) -> Vec<String> {
    databases(home, config).filter_map(|path| store::losses(&path, home.audit().exists())).collect()
}

fn check_home(home: &Home) -> Result<(), StartError> {
    let writable = |path: &Path| access(path, AccessFlags::W_OK).map_err(io::Error::from);
    let failed = |path: &Path, source| HomeError::Directory { path: path.to_owned(), source };
    let existing = home.dir().ancestors().find(|dir| dir.exists()).unwrap_or(home.dir());
    if !existing.is_dir() {
        return Err(failed(existing, ErrorKind::NotADirectory.into()).into());
    }
    writable(existing).map_err(|source| failed(existing, source))?;
    for file in [home.log(), home.pid()].iter().filter(|file| file.exists()) {
        std::fs::OpenOptions::new().append(true).open(file).map_err(|e| failed(file, e))?;
    }
    let path = home.socket()?;
    match path.parent().filter(|dir| *dir != home.dir() && dir.is_absolute()).map(writable) {
        Some(Err(source)) => Err(StartError::Socket { path, source }),
        _ => Ok(()),
    }
}

/// Opens the network interface, if it is enabled.
pub(crate) fn open_interface(
    wanted: &TunConfig,
    key: &IdentityKey,
) -> Result<Option<Arc<Interface>>, StartError> {
    let opened = wanted.enabled.then(|| Interface::open(wanted, Address::of(&key.node_id())));
    opened.transpose().map_err(|source| StartError::Tun { name: wanted.name.clone(), source })
}

/// Finds the ports that a daemon would start without.
fn optional_ports(layers: &Layers, config: &Settings, mut ports: Ports<'_>) -> Vec<ConfigError> {
    let gateway = &config.gateway;
    let wanted = [
        ("gateway.listen", gateway.listen.filter(|_| gateway.enabled && !gateway.mesh_only), false),
        ("dns.listen", config.dns.listen, true),
        ("console.listen", config.console_listen, false),
        ("metrics.listen", config.metrics_listen, false),
    ];
    let defect = |(key, addr, with_udp): (&'static str, Option<SocketAddr>, bool)| {
        let addr = addr?;
        let bound = ports.tcp(addr).and_then(|()| if with_udp { ports.udp(addr) } else { Ok(()) });
        Some(layers.refuse(key, format!("cannot listen there: {}", bound.err()?)))
    };
    wanted.into_iter().filter_map(defect).collect()
}

impl Predecessor {
    fn excuses(&self, error: &io::Error) -> bool {
        self.may_be_privileged && error.kind() == ErrorKind::PermissionDenied
    }
}

/// Ports that stay bound during the check, so that two settings cannot claim the same one.
struct Ports<'a> {
    old: &'a Predecessor,
    tcp: Vec<(SocketAddr, Option<TcpListener>)>,
    udp: Vec<(SocketAddr, Option<UdpSocket>)>,
}

impl<'a> Ports<'a> {
    fn new(old: &'a Predecessor) -> Self {
        Self { old, tcp: Vec::new(), udp: Vec::new() }
    }

    /// Binds the ports without which a daemon does not start.
    fn bind_required(mut self, config: &Settings) -> Result<Self, StartError> {
        if config.relay.enabled {
            let addr = config.relay.listen;
            self.tcp(addr).map_err(|error| homing_relay::bind_error(addr, &error))?;
            if config.relay.cert.is_some() || !config.relay.plain_http {
                let addr = SocketAddr::new(addr.ip(), config.relay.quic_port);
                self.udp(addr).map_err(|error| homing_relay::bind_error(addr, &error))?;
            }
        }
        if config.registry.enabled {
            let addr = config.registry.listen;
            self.tcp(addr).map_err(|source| RegistryStartError::of_bind(addr, source))?;
        }
        let gateway = &config.gateway;
        if let Some(addr) = gateway.listen.filter(|_| gateway.enabled && gateway.mesh_only) {
            self.tcp(addr).map_err(|source| StartError::of_gateway(gateway, source))?;
        }
        if let Some(addr) = config.listen {
            self.udp(addr).map_err(|source| TransportError::of_bind(addr, source))?;
        }
        Ok(self)
    }

    fn tcp(&mut self, addr: SocketAddr) -> io::Result<()> {
        claim(&mut self.tcp, self.old, &self.old.tcp_ports, addr, TcpListener::bind(addr))
    }

    fn udp(&mut self, addr: SocketAddr) -> io::Result<()> {
        claim(&mut self.udp, self.old, &self.old.udp_ports, addr, UdpSocket::bind(addr))
    }
}

/// Records the result of a bind. Each of the predecessor's ports, `released`, can be claimed once.
fn claim<S>(
    claimed: &mut Vec<(SocketAddr, Option<S>)>,
    old: &Predecessor,
    released: &[u16],
    addr: SocketAddr,
    bound: io::Result<S>,
) -> io::Result<()> {
    let is_released = |error: &io::Error| {
        matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied)
            && released.contains(&addr.port())
            && claimed.iter().all(|(other, _)| *other != addr)
    };
    let socket = match bound {
        Err(error) if is_released(&error) || old.excuses(&error) => None,
        bound => Some(bound?),
    };
    claimed.push((addr, socket));
    Ok(())
}
