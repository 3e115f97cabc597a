//! `info`, `version`, `config`, `metrics`, health.

use std::time::Duration;

use homing_api::agent::{
    ConfigValue, ConfigView, HealthItem, Info, Origin as ApiOrigin, RecordFacts, RelayLink, Version,
};
use homing_api::shown::Reader;
use homing_api::{API_MAJOR, ApiError, Code, HOMING, Schema, Stamp};
use homing_control::network_health;
use homing_expose::gateway::GatewayRole;
use homing_home::config::{Origin, Setting, Value, shown};
use homing_types::{Record, RelayRef, Ticket};
use serde_json::json;

use super::network_of;
use crate::VERSION;
use crate::node::Node;

/// Time allowed for the first record, which needs the first network report.
const FIRST_RECORD_MAX: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the program and API versions.
    #[must_use]
    pub fn version(&self) -> Version {
        Version { schema: Schema::new(), version: VERSION.to_owned(), api_major: API_MAJOR }
    }

    /// Describes this agent's identity, addresses and state.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn info(&self) -> Result<Info, ApiError> {
        let (record, ticket, direct, superseded) = self
            .query(|agent| {
                let superseded = agent.superseded_by().is_some();
                (agent.own_record().cloned(), ticket_of(agent), agent.addresses(), superseded)
            })
            .await?;

        // Both calls update health items, which the answer includes.
        self.check_key().await?;
        self.fleet_monitor().refresh().await?;

        let dht = self.dht_brief().await?;
        let shared = &self.shared;
        let (facts, now) = (shared.transport.facts(), self.now());
        let me = self.as_published(record.as_ref());
        Ok(Info {
            schema: Schema::new(),
            address: me.address,
            name: me.name,
            node_id: me.node_id,
            public_key: shared.public_key,
            instance: shared.transport.instance(),
            main_instance: shared.transport.main(),
            online: facts.online,
            superseded,
            relays: self.relay_links(),
            ticket,
            record: record.as_ref().map(record_facts),
            direct,
            publishes_addresses: facts.publish_direct,
            services: self.shared.exposures.advertised(),
            network: network_of(shared),
            dht,
            serving_relay: shared.relay.as_ref().map(|role| role.facts()),
            serving_registry: shared.registry.as_ref().map(|role| role.facts.clone()),
            gateway: shared.gateway.map(GatewayRole::facts),
            dns: shared.dns,
            health: self.health(),
            pid: std::process::id(),
            version: VERSION.to_owned(),
            started: Stamp(shared.started),
            uptime_s: now.wall.since(shared.started).as_secs(),
            home: shared.home.dir().display().to_string(),
            identity_file: shared.home.identity().display().to_string(),
            udp_port: shared.transport.udp_port(),
        })
    }

    /// Returns a ticket for connecting to this node, waiting for its first record.
    ///
    /// # Errors
    /// `timeout` if there is no record after five seconds.
    pub async fn ticket(&self) -> Result<String, ApiError> {
        let deadline = self.now().mono.after(FIRST_RECORD_MAX);
        while self.now().mono < deadline {
            if let Some(ticket) = self.query(ticket_of).await? {
                return Ok(ticket);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(ApiError::new(Code::Timeout, "this agent has no record yet")
            .hint(format!("see what is missing: {HOMING} doctor")))
    }

    pub(super) fn relay_links(&self) -> Vec<RelayLink> {
        let facts = self.shared.transport.facts();
        let home = facts.relays.first();
        let relays = self.shared.transport.relays().into_iter();
        let connected = self.shared.transport.connected_relays();
        let latencies = self.shared.transport.relay_latencies();
        let latency = |relay: &RelayRef| {
            latencies.iter().find(|(known, _)| known == relay).map(|(_, latency)| *latency)
        };
        let mut links: Vec<_> = relays
            .map(|health| RelayLink {
                label: health.relay.authority().to_owned(),
                connected: facts.online
                    && health.error.is_none()
                    && connected.contains(&health.relay),
                home: home == Some(&health.relay),
                latency_ms: latency(&health.relay).map(super::millis),
                error: health.error,
                relay: health.relay,
            })
            .collect();
        links.sort_by_key(|link| !link.home);
        links
    }

    /// Lists the current health conditions, worst first.
    #[must_use]
    pub fn health(&self) -> Vec<HealthItem> {
        let (health, home) = (&self.shared.health, &self.shared.home);
        homing_home::identity_file::update_health(health, &home.identity());
        health.check_disk(home.dir());
        homing_home::descriptors::check(health);
        homing_home::reminder::update_health(health, home);
        self.shared.exposures.missing.update_health();
        self.shared.exposures.update_health();
        network_health::update(health, &self.shared.transport.network_state());
        self.shared.databases.check_files();
        if let Some(relay) = &self.shared.relay {
            relay.update_health(health);
        }
        health.visible()
    }

    /// Returns the effective configuration of this run.
    #[must_use]
    pub fn config_view(&self) -> ConfigView {
        ConfigView {
            schema: Schema::new(),
            file: self.shared.home.config().display().to_string(),
            values: self.shared.listed_settings.iter().map(config_value).collect(),
        }
    }
}

fn ticket_of(agent: &homing_core::Agent) -> Option<String> {
    let record = agent.ticket_record()?.bytes().to_vec();
    Some(Ticket { record, direct: agent.addresses() }.to_string())
}

fn record_facts(record: &Record) -> RecordFacts {
    RecordFacts {
        sequence: record.sequence.0,
        issued: Stamp(record.issued),
        expires: Stamp(record.expires),
    }
}

fn config_value(setting: &Setting) -> ConfigValue {
    // Peers with access to the console read this too.
    let value = match shown::setting(setting, Reader::Others).value {
        None => serde_json::Value::Null,
        Some(Value::Text(text)) => json!(text),
        Some(Value::Bool(value)) => json!(value),
        Some(Value::Number(number)) => json!(number),
        Some(Value::List(list)) => json!(list),
    };
    let origin = match setting.origin {
        Origin::Default => ApiOrigin::Default,
        Origin::File => ApiOrigin::File,
        Origin::Environment(_) => ApiOrigin::Env,
        Origin::Flag => ApiOrigin::Flag,
    };
    ConfigValue { key: setting.key.to_owned(), value, origin }
}
