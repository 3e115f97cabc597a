//! Fleet members on whose hosts the test runs a web server or calls the gateway.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use anyhow::{Context, Result};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::sockets::Sockets;
use homing_testing::web::{Client, Server};
use homing_testing::{Outcome, WAIT_LIMIT, within};

use crate::world::Machine;

/// Each host has a loopback interface of its own, so all use the same ports.
const SERVER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8080));
pub(crate) const GATEWAY: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7420));

/// The flags that declare the web server.
pub(crate) const EXPOSE_WEB: [&str; 2] = ["--expose", "web=8080"];

/// A member that calls others through its gateway.
pub(crate) struct Caller {
    sockets: Arc<Sockets>,
    pub(crate) machine: Machine,
}

impl Caller {
    /// Starts the member and waits until it is online.
    pub(crate) fn start(mut machine: Machine, token: &str) -> Result<Self> {
        machine.agent.start(&[], &["--join", token])?;
        Self::on(machine)
    }

    /// Takes a member that the scenario starts itself.
    pub(crate) fn on(machine: Machine) -> Result<Self> {
        Ok(Self { sockets: Arc::new(sockets(&machine)?), machine })
    }

    pub(crate) fn agent(&self) -> &Agent {
        &self.machine.agent
    }

    pub(crate) fn client(&self) -> Client {
        let sockets = Arc::clone(&self.sockets);
        Client::through(GATEWAY, move |address| sockets.connect(address))
    }
}

/// Starts a web server on port 8080 of `machine`.
pub(crate) fn serve(machine: &Machine, name: &str) -> Result<Server> {
    Ok(Server::start(name, sockets(machine)?.listen(SERVER)?))
}

/// Returns a token for the fleet `lab` that gives its members `tag`.
pub(crate) fn invite(admin: &Agent, tag: &str) -> Result<String> {
    let invited = admin.json(&["fleet", "invite", "lab", "--tag", tag])?;
    invited["token"].as_str().map(str::to_owned).with_context(|| format!("token in {invited}"))
}

/// Repeats `attempt` until it succeeds. The error says what the last attempt saw.
pub(crate) fn wait<O: Outcome>(what: &str, attempt: impl FnMut() -> O) -> Result<O::Value> {
    within(WAIT_LIMIT, what, attempt).map_err(anyhow::Error::msg)
}

pub(crate) fn sockets(machine: &Machine) -> Result<Sockets> {
    Ok(Sockets::open(machine.host.namespace(), env!("CARGO_BIN_EXE_lab-probe"))?)
}
