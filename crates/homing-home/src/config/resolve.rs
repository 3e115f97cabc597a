//! Validates the layered settings and builds a [`Config`].

use std::time::Duration;

use homing_base::limits::RECORD_LIFETIME_MAX;
use homing_system::spelling;

use super::error::ConfigError;
use super::layers::{Layers, duration, one_of, parsed, peer_hint};
use super::model::{
    AuditConfig, Config, ContentConfig, GossipConfig, LogConfig, MessagesConfig, ReferencesConfig,
    RelayAccess, RelayConfig, TrustConfig,
};

const RATE_LIMIT: &str = "relay.rate_limit_bytes_per_second";

impl Layers {
    /// Validates all values and builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError::Value`] for the first invalid value.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        self.check_features()?;
        self.history()?;
        self.calls()?;
        self.metrics_listen()?;
        self.otlp()?;
        self.console_listen()?;
        self.declared_services()?;
        self.process_limits()?;
        self.drain_grace()?;
        self.join_wait()?;
        Ok(Config {
            name: self.maybe("name", spelling::name)?,
            listen: self.optional("listen")?,
            relays: self.relays()?,
            peers: self.list("peers", peer_hint)?,
            publish_addresses: self.bool("publish_addresses"),
            services: self.list("services", parsed)?,
            congestion: self.one("transport.congestion", parsed)?,
            port_prediction: self.bool("transport.port_prediction"),
            record_lifetime: self.one("record_lifetime", record_lifetime)?,
            log: LogConfig { level: self.one("log.level", log_level)? },
            relay: self.relay()?,
            dht: self.dht()?,
            registry: self.registry()?,
            gateway: self.gateway()?,
            audit: AuditConfig {
                enabled: self.bool("audit.enabled"),
                bytes_max: self.number("audit.bytes_max", 1 << 20, 1 << 50)?,
            },
            dns: self.dns()?,
            tun: self.tun()?,
            anchor: self.anchor()?,
            gossip: GossipConfig { enabled: self.bool("gossip.enabled") },
            messages: MessagesConfig {
                file_bytes_max: self.number("messages.file_bytes_max", 0, 1 << 50)?,
                unasked_bytes_max: self.number("messages.unasked_bytes_max", 0, 1 << 50)?,
            },
            references: ReferencesConfig {
                lifetime: self.one("references.lifetime", reference_lifetime)?,
                keep: self.list("references.keep", |text: &str| Ok(text.to_owned()))?,
                keep_for_trusted: self.bool("references.keep_for_trusted"),
            },
            content: ContentConfig {
                serve: self.bool("content.serve"),
                max_bytes: self.number("content.max_bytes", 0, 1 << 50)?,
            },
            trust: TrustConfig { lifetime: self.maybe("trust.lifetime", duration)? },
        })
    }

    fn relay(&self) -> Result<RelayConfig, ConfigError> {
        let choices = [("open", RelayAccess::Open), ("allow", RelayAccess::Allow)];
        let access = self.one("relay.access", one_of(&choices))?;
        let has_fleets = !self.relay_fleets()?.is_empty();
        let relay = RelayConfig {
            enabled: self.bool("relay.enabled"),
            listen: self.one("relay.listen", parsed)?,
            quic_port: self.number("relay.quic_port", 0, u16::MAX.into())? as u16,
            cert: self.optional("relay.cert")?,
            key: self.optional("relay.key")?,
            hostname: self.maybe("relay.hostname", host)?,
            access: if has_fleets { RelayAccess::Allow } else { access },
            allow: self.list("relay.allow", parsed)?,
            rate_limit_bytes_per_second: self.number(RATE_LIMIT, 0, u32::MAX.into())? as u32,
        };
        match (&relay.cert, &relay.key) {
            (Some(_), None) => Err(self.refuse("relay.cert", "it needs relay.key too")),
            (None, Some(_)) => Err(self.refuse("relay.key", "it needs relay.cert too")),
            _ => self.check_relay_front(&relay).map(|()| relay),
        }
    }
}

fn host(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || ".-:".contains(c);
    if let Some(c) = text.chars().find(|c| !plain(*c)) {
        return Err(format!("a host name or IP address cannot contain {c:?}"));
    }
    if text.parse::<std::net::IpAddr>().is_err() && url::Host::parse(text).is_err() {
        return Err("expected a host name or IP address, without a port".into());
    }
    Ok(text.to_owned())
}

fn log_level(text: &str) -> Result<String, String> {
    let expected =
        "expected error, warn, info, debug, trace, or directives such as info,iroh=debug";
    homing_system::logs::filter(text).map(|_| text.to_owned()).map_err(|_| expected.to_owned())
}

fn record_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = duration(text)?;
    match lifetime {
        l if l < Duration::from_secs(60) => Err("the lifetime must be at least 1m".into()),
        l if l > RECORD_LIFETIME_MAX => Err("the lifetime must be at most 24h".into()),
        l => Ok(l),
    }
}

fn reference_lifetime(text: &str) -> Result<Duration, String> {
    use homing_core::references::limits::{LIFETIME_MAX, LIFETIME_MIN};
    let lifetime = duration(text)?;
    let allowed = (LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime);
    allowed.then_some(lifetime).ok_or_else(|| "expected 30s to 366d".to_owned())
}
