//! The console's entry points: sign-in links, loopback ports and streams from peers.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use homing_api::agent::Info;
use homing_api::console::{ConsoleLink, OpenConsole};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Client, Code, HOMING, Schema, Stamp, operations as op};
use homing_types::{NodeId, Service};
use tokio::sync::Mutex;

use crate::backend::Backend;
use crate::limits::{LINK_LIFETIME, PORTS_MAX, REQUEST_TIMEOUT};
use crate::port::Port;
use crate::server::{self, Connection, Entrance};
use crate::session::{Role, Session, hash, secret};

/// The web console of one daemon.
pub struct Console {
    /// The template for all sessions. Its CSRF token is only used to derive the tokens for peers.
    template: Session,
    /// One port for each agent shown, so that they do not share an origin; `None` is this agent.
    ports: Mutex<BTreeMap<Option<NodeId>, Port>>,
}

impl Console {
    /// Creates a console that uses `client` for everything. `describe` explains a setting.
    #[must_use]
    pub fn new(client: Client, describe: fn(&str) -> Option<&'static str>) -> Self {
        let backend = Backend { client, remote: None, serves_peer: false };
        let notices = Arc::default();
        let template = Session { backend, role: Role::Admin, csrf: secret(), notices, describe };
        Self { template, ports: Mutex::default() }
    }

    /// Keeps this agent's console open at a fixed loopback address.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<()> {
        let port = Port::bind(address, true).await?;
        self.ports.lock().await.insert(None, port);
        Ok(())
    }

    /// Creates a one-time link, opening a port if necessary.
    ///
    /// # Errors
    /// `limit_reached`, `port_in_use`, or the reason that the peer's console is unavailable.
    pub async fn open(&self, request: OpenConsole) -> Result<ConsoleLink, ApiError> {
        let role = if request.read_only { Role::Viewer } else { Role::Admin };
        let mut session = Session { role, csrf: secret(), ..self.template.clone() };
        let agent = match &request.peer {
            Some(peer) => connect(&mut session, peer).await?,
            None => {
                let Info { name, address, node_id, .. } = session.backend.fetch(op::INFO).await?;
                PeerSummary { name, address, node_id }
            }
        };

        // Each agent's console has its own port. Unused ones are closed first, so that they do not
        // count towards the limit.
        let (key, mut ports) = (request.peer.map(|_| agent.node_id), self.ports.lock().await);
        ports.retain(|_, port| port.is_needed());
        if !ports.contains_key(&key) {
            if ports.len() >= PORTS_MAX {
                let message = format!("{PORTS_MAX} consoles are already open");
                return Err(ApiError::new(Code::LimitReached, message)
                    .hint(format!("{HOMING} console --stop")));
            }
            let port =
                Port::bind((Ipv4Addr::LOCALHOST, 0).into(), false).await.map_err(|error| {
                    ApiError::new(Code::PortInUse, "cannot open a loopback port")
                        .why(error.to_string())
                })?;
            ports.insert(key, port);
        }

        Ok(ConsoleLink {
            schema: Schema::new(),
            read_only: session.role == Role::Viewer,
            url: ports[&key].link(session),
            expires: Stamp(Stamp::now().0.after(LINK_LIFETIME)),
            agent,
        })
    }

    /// Ends all sessions, closes the ports that were opened on demand, and returns whether there
    /// were any sessions.
    pub async fn sign_out(&self) -> bool {
        let mut changed = false;
        self.ports.lock().await.retain(|_, port| {
            changed |= port.sign_out();
            port.is_needed()
        });
        changed
    }

    /// Closes all ports and their connections.
    pub async fn shut_down(&self) {
        self.ports.lock().await.clear();
    }

    /// Answers one request from a peer that the caller has authorised for `role`.
    pub async fn serve_peer(&self, stream: Box<dyn Connection>, peer: NodeId, role: Role) {
        let csrf = hash(&format!("{peer}{role:?}{}", self.template.csrf));
        let mut session = Session { role, csrf, ..self.template.clone() };
        session.backend.serves_peer = true;
        server::serve(stream, Entrance::Tunnel(session)).await;
    }
}

/// Points a session at a peer's console, falling back to read-only access.
async fn connect(session: &mut Session, peer: &str) -> Result<PeerSummary, ApiError> {
    let agent = session.backend.client.resolve(peer, REQUEST_TIMEOUT / 3).await?.peer;

    // A request for the agent's details shows whether a service is open to us.
    session.backend.remote = Some((agent.node_id, Service::CONSOLE_ADMIN));
    if session.backend.fetch::<Info>(op::INFO).await.is_ok() {
        return Ok(agent);
    }

    session.role = Role::Viewer;
    session.backend.remote = Some((agent.node_id, Service::CONSOLE));
    match session.backend.fetch::<Info>(op::INFO).await {
        Ok(_) => Ok(agent),
        Err(error) if error.code == Code::PolicyDenied => Err(ApiError::new(
            error.code,
            format!("the fleet's policy denies this agent the console of {peer}"),
        )
        .why("a rule must name the service console; `*` and the default do not include it")
        .hint("on the machine with the fleet key: homing fleet policy edit")),
        Err(error) if error.code == Code::ScopeDenied => {
            let me = session.backend.client.info().await?.address;
            Err(ApiError::new(
                error.code,
                format!("{peer} has not shared its console with this agent"),
            )
            .why("a grant or fleet rule must name the service console; `all` does not include it")
            .hint(format!(
                "on {peer}: homing approve {me} --allow console (also list any services to keep)"
            )))
        }
        Err(error) => Err(error),
    }
}
