//! Gathers the inputs of [`homing_node::preflight`], for `restart` and `config validate`.

use std::net::SocketAddr;

use homing_api::ApiError;
use homing_api::agent::Info;
use homing_home::config::{ConfigError, Layers};
use homing_home::home::Home;
use homing_http::Variables;
use homing_node::preflight::{self, Predecessor, Start};
use homing_types::fleet::Token;

use super::{config, process};
use crate::session::{Session, api_error};

/// What the next start will be given.
pub(super) struct NextStart<'a> {
    pub(super) home: Home,
    pub(super) layers: Layers,
    pub(super) variables: Variables,
    pub(super) token: Option<&'a Token>,
}

impl NextStart<'_> {
    /// Checks that it can succeed once `running` has stopped, and returns the settings that it
    /// would fail to apply.
    pub(super) async fn check(
        &self,
        session: &Session,
        running: Option<&Info>,
    ) -> Result<Vec<ConfigError>, ApiError> {
        let predecessor = match running {
            Some(daemon) => resources(session, daemon).await?,
            None => Predecessor::default(),
        };
        let Self { home, layers, variables, token } = self;
        let start = Start { home, layers, variables, token: *token, predecessor };
        preflight::check(&start).await.map_err(api_error)
    }
}

async fn resources(session: &Session, daemon: &Info) -> Result<Predecessor, ApiError> {
    let settings = session.client()?.config().await?.values;
    let value = |key| settings.iter().find(|s| s.key == key).map(|s| config::plain(&s.value));
    let listener = |key, condition: &str| {
        let is_off = daemon.health.iter().any(|item| item.code == condition);
        value(key).filter(|_| !is_off)?.parse::<SocketAddr>().ok()
    };

    let relay = daemon.serving_relay.as_ref();
    let tcp = [
        relay.map(|relay| relay.listen),
        daemon.serving_registry.as_ref().map(|registry| registry.listen),
        daemon.gateway.as_ref().map(|gateway| gateway.listen),
        daemon.dns,
        listener("console.listen", "console_off"),
        listener("metrics.listen", "metrics_off"),
    ];

    // The relay's address discovery listens on two consecutive ports.
    let discovery = relay.and_then(|relay| relay.quic_listen).map(|addr| addr.port());
    let udp = [
        daemon.udp_port,
        daemon.dns.map(|addr| addr.port()),
        discovery,
        discovery.and_then(|port| port.checked_add(1)),
    ];

    Ok(Predecessor {
        tcp_ports: tcp.iter().flatten().map(SocketAddr::port).collect(),
        udp_ports: udp.into_iter().flatten().collect(),
        has_interface: value("tun.enabled").is_some_and(|enabled| enabled == "true"),
        may_be_privileged: process::lacks_flag(daemon, "--detached"),
    })
}
