//! The tools of `mcp serve`; each calls one operation of the local API and returns its JSON.
//!
//! `tools.json` describes them. Argument types are checked here, and their values by the daemon.

use std::path::Path;
use std::time::Duration;

use homing_api::Apply;
use homing_api::documents::{
    ApproveRequest, ExposeRequest, Exposed, FindRequest, HandshakeRequest,
};
use homing_api::exposures::{Target, UnexposeRequest};
use homing_api::shown::{self, Reader};
use homing_api::trust::PeerRequest;
use homing_api::{ApiError, Client, Code};
use homing_mcp_client::names::service;
use homing_mcp_client::server::CallParams;
use homing_types::Service;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::commands::trust::Shown;

/// The default timeout of operations that contact a peer.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Peer {
    peer: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MaybePeer {
    peer: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Find {
    query: String,
    tags: Vec<String>,
    services: Vec<homing_types::Service>,
    fleet: Option<String>,
    skills: Vec<String>,
    protocols: Vec<String>,
    limit: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Handshake {
    peer: String,
    reason: Option<String>,
    services: Option<Vec<String>>,
    offer: Option<Vec<String>>,
    lifetime_s: Option<u64>,
    #[serde(default)]
    beyond_policy: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Approve {
    peer: String,
    terms: Option<String>,
    services: Option<Vec<String>>,
    lifetime_s: Option<u64>,
    #[serde(default)]
    beyond_policy: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expose {
    target: String,
    name: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Unexpose {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MaybeFleet {
    fleet: Option<String>,
}

pub(super) struct Tools {
    client: Client,
    /// `--timeout`, which limits each tool that contacts a peer.
    timeout: Option<Duration>,
    /// The trust requests that the model has seen.
    shown: Mutex<Shown>,
}

impl Tools {
    pub(super) fn new(client: Client, timeout: Option<Duration>) -> Self {
        Self { client, timeout, shown: Mutex::default() }
    }

    pub(super) fn definitions() -> Vec<Value> {
        serde_json::from_str(include_str!("tools.json")).expect("tools.json is valid")
    }

    pub(super) async fn call(&self, params: &CallParams<'_>) -> Result<Value, ApiError> {
        let client = &self.client;
        let timeout = self.timeout.unwrap_or(TIMEOUT);
        let peer = || params.arguments().map(|of: Peer| of.peer);
        let any_peer = || params.arguments().map(|of: MaybePeer| of.peer);
        let fleet = || params.arguments().map(|of: MaybeFleet| of.fleet);

        Ok(match params.name.as_str() {
            "info" => json!(client.info().await?),
            "status" => json!(client.status(any_peer()?.as_deref()).await?),
            "resolve" => json!(client.resolve(&peer()?, timeout).await?),
            "find" => self.find(params.arguments()?).await?,
            "ping" => json!(client.ping(&peer()?, timeout).await?),
            "pending" => json!(self.shown.lock().await.list(client).await?),
            "trust" => json!(client.trust_list().await?),
            "fleet_members" => json!(client.fleet_members(fleet()?.as_deref()).await?),
            "fleet_policy" => json!(client.fleet_policy(fleet()?.as_deref()).await?),
            "netcheck" => json!(client.netcheck(any_peer()?.as_deref()).await?),
            "services" => all_services(client).await?,
            "doctor" => json!(client.doctor().await?),
            "handshake" => self.handshake(params.arguments()?).await?,
            "approve" => self.approve(params.arguments()?).await?,
            "reject" => json!(client.reject(&PeerRequest::of(peer()?)).await?),
            "revoke" => json!(client.revoke(&PeerRequest::of(peer()?)).await?),
            "expose" => json!(expose(client, params.arguments()?).await?),
            "unexpose" => {
                let name = service(&params.arguments::<Unexpose>()?.name)?;
                json!(client.unexpose(&UnexposeRequest { name, apply: Apply::default() }).await?)
            }
            other => return Err(ApiError::new(Code::NotFound, format!("unknown tool {other}"))),
        })
    }

    async fn find(&self, what: Find) -> Result<Value, ApiError> {
        let Find { query, tags, services, fleet, skills, protocols, limit } = what;
        let timeout_ms = self.timeout.map(|timeout| timeout.as_millis() as u64);
        let request = FindRequest { query, tags, skills, protocols, limit, timeout_ms, services };
        Ok(json!(self.client.find(fleet.as_deref(), &request).await?))
    }

    async fn handshake(&self, what: Handshake) -> Result<Value, ApiError> {
        let Handshake { peer, reason, offer, services: names, lifetime_s, beyond_policy } = what;
        let (services, offer) = (services(names)?, services(offer)?);
        let request = HandshakeRequest {
            apply: Apply::default(),
            peer,
            reason,
            services,
            offer,
            lifetime_s,
            beyond_policy,
            limits: None,
        };
        Ok(json!(self.client.handshake(&request).await?))
    }

    async fn approve(&self, what: Approve) -> Result<Value, ApiError> {
        let Approve { peer, terms, services: names, lifetime_s, beyond_policy } = what;
        let services = services(names)?;
        let mut request = ApproveRequest {
            services,
            lifetime_s,
            beyond_policy,
            terms,
            ..ApproveRequest::of(peer)
        };
        self.shown.lock().await.bind(&self.client, &mut request).await?;
        Ok(json!(self.client.approve(&request).await?))
    }
}

/// Adds what `homing services` lists to this agent's own services.
async fn all_services(client: &Client) -> Result<Value, ApiError> {
    let mut own = client.services().await?;
    // A model that can read files must not be told where the keys are.
    own.header_files = None;
    for service in &mut own.services {
        service.options.header_file = None;
        service.options.env_files.clear();
        service.options.imported_from = None;
        service.options.added_to_import.clear();
        service.target = shown::target(&service.target, Reader::Others);
    }
    let mut all = json!(own);
    all["fleet_services"] = match client.fleet_services(None).await {
        // This agent is in no fleet.
        Err(error) if error.code == Code::NotFound => json!([]),
        listed => json!(listed?.services),
    };
    Ok(all)
}

/// Exposes any target except a command: a model must not choose what peers can execute.
async fn expose(client: &Client, what: Expose) -> Result<Exposed, ApiError> {
    let target = Target::parse(&what.target, Path::new("/"))?;
    if matches!(target, Target::Unix { .. } | Target::Directory { .. }) {
        let path = what.target.trim_prefix("unix:");
        if !path.starts_with('/') {
            return Err(ApiError::new(Code::Usage, format!("{path} is not an absolute path")));
        }
    }
    target.check()?;
    if client.info().await?.gateway.is_some_and(|it| target.port() == Some(it.listen.port())) {
        return Err(ApiError::new(Code::Usage, "this tool cannot expose the gateway's port")
            .why("peers could act as this agent, and read its messages")
            .hint("expose the port of the server that peers need"));
    }
    let name = what.name.as_deref().map(service).transpose()?;
    client.expose(&ExposeRequest::new(target, name)).await
}

fn services(texts: Option<Vec<String>>) -> Result<Option<Vec<Service>>, ApiError> {
    texts.map(|texts| texts.iter().map(|text| service(text)).collect()).transpose()
}
