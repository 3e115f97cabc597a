//! Configures a node, and acquires what it needs before any task runs.
//!
//! The order is configuration, home and lock, identity, store, relay role, sockets, agent, local
//! API. Nothing waits for a relay or a peer, and a failure leaves nothing bound or half-written.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use homing_discovery::registry::BoundRegistry;
use homing_fleet::startup::Startup;
use homing_home::config::{ConfigError, Layers, Settings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_home::origin::Origin;
use homing_home::store::Store;
use homing_http::Outbound;
use homing_os::clock::Clock;
use homing_relay::role::RelayRole;
use homing_transport::Proxy;
use tokio::sync::Notify;

use crate::declared::{Declared, DeclaredCard};
use crate::node::Node;
use crate::preflight;
use crate::wiring::Resources;

pub use crate::start_error::StartError;

/// Configures and starts a node.
///
/// ```no_run
/// # async fn start() -> Result<(), homing_node::StartError> {
/// let node = homing_node::Node::builder()
///     .home("/var/lib/planner")
///     .name("planner")
///     .relay("https://relay.example:3340/")
///     .start()
///     .await?;
/// println!("{} is at {}", node.node_id(), node.address());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct Builder {
    home: Option<Home>,
    flags: Vec<(String, String)>,
    relays: Vec<String>,
    peers: Vec<String>,
    program: Option<PathBuf>,
    environment: bool,
    takeover: bool,
    no_api: bool,
    /// Ends the wait for a fleet's admission.
    pub(crate) interrupt: Arc<Notify>,
}

impl Node {
    /// Returns a builder for starting a node.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Sets the home directory; the default comes from [`Home::locate`].
    #[must_use]
    pub fn home(self, dir: impl Into<PathBuf>) -> Self {
        self.home_at(Home::at(dir))
    }

    /// Sets a home whose identity file or socket may be elsewhere.
    #[must_use]
    pub fn home_at(self, home: Home) -> Self {
        Self { home: Some(home), ..self }
    }

    /// Sets the name to claim.
    #[must_use]
    pub fn name(self, name: impl Into<String>) -> Self {
        self.set("name", name)
    }

    /// Adds a relay, in the form that `homing relay serve` prints, or `public`.
    #[must_use]
    pub fn relay(mut self, relay: impl Into<String>) -> Self {
        self.relays.push(relay.into());
        self
    }

    /// Adds a peer to join through: a ticket or `ADDRESS@HOST:PORT`.
    #[must_use]
    pub fn peer(mut self, peer: impl Into<String>) -> Self {
        self.peers.push(peer.into());
        self
    }

    /// Sets the UDP address to listen on.
    #[must_use]
    pub fn listen(self, addr: SocketAddr) -> Self {
        self.set("listen", addr.to_string())
    }

    /// Sets any configuration key, overriding the environment and the file.
    #[must_use]
    pub fn set(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.flags.push((key.into(), value.into()));
        self
    }

    /// Sets the path of the `homing` binary, which runs the simulations of [`Node::start_plan`].
    #[must_use]
    pub fn program(self, program: Option<PathBuf>) -> Self {
        Self { program, ..self }
    }

    /// Sets whether `HOMING_*` and proxy variables are read; by default they are not. The proxy
    /// then applies to the whole process.
    #[must_use]
    pub fn environment(self, environment: bool) -> Self {
        Self { environment, ..self }
    }

    /// Takes over from an instance running elsewhere, publishing only when this one is reachable.
    #[must_use]
    pub fn takeover(self, takeover: bool) -> Self {
        Self { takeover, ..self }
    }

    /// Disables the local API, for programs that call the node directly.
    #[must_use]
    pub fn without_api(self) -> Self {
        Self { no_api: true, ..self }
    }

    /// Starts the node and returns once it is listening; relays and peers connect in the
    /// background. With a join code, it first waits until the fleet has admitted it. An identity
    /// that is not new also starts if the fleet cannot be reached, and then keeps trying.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<Node, StartError> {
        self.start_boxed().await
    }

    /// Keeps the node's tasks in this crate. An unboxed future is compiled in the crate that awaits
    /// it, at that crate's optimisation level.
    #[inline(never)]
    fn start_boxed(self) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(self.assemble())
    }

    async fn assemble(self) -> Result<Node, StartError> {
        let clock = Clock::start();
        let home = self.home.clone().map_or_else(|| Home::locate(None), Ok)?;
        let layers = self.layers(&home)?;
        let mut config = homing_home::config::ticket_relays::adopt(Settings::parse(&layers)?);
        let health = Arc::new(Health::default());
        health.set_all("setting_ignored", layers.ignored(&config).iter().map(ToString::to_string));
        let home = preflight::with_configured_identity(home, &config)?;

        // A card or socket path that cannot be used fails the start before the home is created.
        let card = DeclaredCard::read(&layers, &config.offers)?;
        let socket = if self.no_api { None } else { Some(home.socket()?) };

        // The lock comes before the staged token, the key and the store are touched.
        home.ensure()?;
        let lock = home.lock()?;
        let mut fleets = Startup::prepare(&home, self.environment, &mut config)?;
        let proxy = self.install_outbound(&home, &config, &fleets)?;

        let (key, is_key_new) = preflight::load_or_create(&home)?;
        let losses = preflight::losses(&home, &config);
        layers.check_owner(&config.dht, key.node_id())?;

        // Opening the store creates it, so whether it is new has to be noted first.
        let is_store_new = !home.database().exists();
        let (store, contents) = Store::open(&home.database(), key.node_id(), clock.now())?;
        let origin = Origin::of(&home, clock.now().wall, is_key_new, is_store_new);
        preflight::check_key(&key, contents.stored.own_record.as_ref())?;
        preflight::check_date(&key, contents.stored.own_record.as_ref(), clock.now().wall)?;
        let declared = Declared::read(card, &layers, &config.offers, &home, &key)?;

        // With a join code, this can wait for a signer until the start is interrupted.
        let rows = &contents.stored.fleets;
        let admission =
            fleets.apply(clock.now(), &home, &key, &mut config, rows, &self.interrupt).await?;
        admission.announce(&health);

        let damaged = contents.damaged_rows;
        let rows = (damaged > 0).then(|| format!("{damaged} rows were damaged"));
        health.set_all("store_damaged", losses.into_iter().chain(rows));

        let relay = if config.relay.enabled {
            Some(Arc::new(RelayRole::start(&config.relay, &home, key.node_id())?))
        } else {
            None
        };
        let registry = BoundRegistry::open(&config.registry, &home).await?;
        let tun = preflight::open_interface(&config.tun, &key)?;

        let resources = Resources {
            program: self.program,
            takeover: self.takeover,
            interrupt: self.interrupt,
            listed_settings: layers.settings(),
            config,
            clock,
            home,
            key,
            is_key_new,
            origin,
            health,
            fleets,
            admission,
            proxy,
            store,
            contents,
            relay,
            registry,
            tun,
            declared,
        };
        resources.run(lock, socket).await
    }

    /// Applies the proxy and certificate variables, and returns the proxy for relays.
    fn install_outbound(
        &self,
        home: &Home,
        config: &Settings,
        fleets: &Startup,
    ) -> Result<Option<Proxy>, StartError> {
        if !self.environment {
            return Ok(None);
        }
        let outbound = Outbound::new(&homing_home::config::outbound::effective(home)?);
        let joined = fleets.token_relays.values().flat_map(|token| &token.relays);
        let coded = fleets.application.iter().flat_map(|it| &it.code.relays);
        let relays: Vec<_> = config.relays.iter().chain(joined).chain(coded).cloned().collect();
        let proxy = Proxy::for_relays(&outbound.proxies, &relays)?;
        outbound.install();
        Ok(proxy)
    }

    fn layers(&self, home: &Home) -> Result<Layers, ConfigError> {
        let all = std::env::vars_os().filter(|_| self.environment);
        let text = all.filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
        let mut layers = Layers::read(&home.config(), text)?;
        for (key, value) in &self.flags {
            layers.flag(key, value)?;
        }
        for (key, list) in [("relays", &self.relays), ("peers", &self.peers)] {
            if !list.is_empty() {
                layers.flag_list(key, list.clone())?;
            }
        }
        Ok(layers)
    }
}
