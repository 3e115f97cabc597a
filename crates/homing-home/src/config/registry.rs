//! The `[registry]` settings, described in `docs/reference/registry.md`.
//!
//! The database URL may contain a password, which is redacted when displayed. Prefer
//! `HOMING_REGISTRY_DATABASE` to a flag for such URLs.

use std::net::SocketAddr;

pub(super) use homing_http::address_range::{AddressRange, AllowedNetwork as CardNetwork};
use url::Url;

use super::error::ConfigError;
use super::layers::{Layers, parsed};

/// Settings of the registry role.
#[derive(Clone, Debug)]
pub struct RegistrySettings {
    /// Whether this daemon is a registry. Default `false`.
    pub enabled: bool,
    /// HTTP listen address. Default `127.0.0.1:7400`; a public registry needs a TLS proxy.
    pub listen: SocketAddr,
    /// The storage backend. Default: SQLite in the home directory.
    pub database: RegistryDatabase,
    /// The base URL for clients. Default: `http://` plus the listen address.
    pub public_url: Option<Url>,
    /// The display name in catalogues. Default `Homing registry`.
    pub title: String,
    /// Registries to search in addition to trusted peers. Default: none.
    pub peers: Vec<Url>,
    /// Origins allowed by CORS. Default: none.
    pub cors_origins: Vec<String>,
    /// Proxies whose `X-Forwarded-For` is trusted. Default: none.
    pub trusted_proxies: Vec<AddressRange>,
    /// Hosts accepted besides `localhost`, IP addresses and the public URL. Default: none.
    pub allowed_hosts: Vec<String>,
    /// Requests per second per client address, or 0 for no limit. Default 100.
    pub rate_per_second: u32,
    /// Private networks from which cards may be fetched. Default: none.
    pub card_networks: Vec<CardNetwork>,
    /// The tags of the members that anyone may see; `*` stands for all members.
    pub publish: Vec<String>,
}

/// The storage backend of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryDatabase {
    /// `registry.db` in the home.
    Embedded,
    /// The URL of a PostgreSQL-compatible database, which several registries may share.
    Postgres(String),
}

impl Layers {
    pub(super) fn registry(&self) -> Result<RegistrySettings, ConfigError> {
        Ok(RegistrySettings {
            enabled: self.bool("registry.enabled"),
            listen: self.one("registry.listen", parsed)?,
            database: self
                .maybe("registry.database", database)?
                .unwrap_or(RegistryDatabase::Embedded),
            public_url: self.maybe("registry.public_url", http_url)?,
            title: self.one("registry.title", title)?,
            peers: self.list("registry.peers", http_url)?,
            cors_origins: self.list("registry.cors_origins", origin)?,
            trusted_proxies: self.list("registry.trusted_proxies", parsed)?,
            allowed_hosts: self.list("registry.allowed_hosts", host)?,
            rate_per_second: self.number("registry.rate_per_second", 0, 1_000_000)? as u32,
            card_networks: self.list("registry.card_networks", parsed)?,
            publish: self.list("registry.publish", published)?,
        })
    }
}

fn database(text: &str) -> Result<RegistryDatabase, String> {
    let postgres = ["postgres://", "postgresql://"].iter().any(|p| text.starts_with(p));
    match postgres {
        true => Ok(RegistryDatabase::Postgres(text.to_owned())),
        false => Err("expected postgres://USER@HOST/DATABASE; leave it unset to use SQLite".into()),
    }
}

fn published(text: &str) -> Result<String, String> {
    match text.strip_prefix("tag:") {
        Some(tag) => parsed::<homing_types::Name>(tag).map(|tag| tag.to_string()),
        None if text == "*" => Ok(text.to_owned()),
        None => Err("expected tag:TAG, or * for all members".into()),
    }
}

fn http_url(text: &str) -> Result<Url, String> {
    let url: Url = parsed(text)?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        _ => Err("expected https://HOST or http://HOST:PORT".into()),
    }
}

/// Reads a page's origin. An editor's window has a scheme of its own, as in `vscode-file://vscode-app`.
fn origin(text: &str) -> Result<String, String> {
    if text == "*" {
        return Ok(text.to_owned());
    }
    let url = url::Url::parse(text).ok().filter(url::Url::has_host);
    let url = url.ok_or("expected an origin, such as https://app.example.net, or *")?;
    let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let origin = format!("{}://{host}", url.scheme());
    if origin == text.trim_end_matches('/') {
        Ok(origin)
    } else {
        Err(format!("an origin must not include a path; use {origin}"))
    }
}

fn host(text: &str) -> Result<String, String> {
    let wrong = || "expected a host name without scheme and port".to_owned();
    let host = url::Host::parse(text).map_err(|_| wrong())?;
    Ok(host.to_string())
}

fn title(text: &str) -> Result<String, String> {
    match text.chars().count() {
        1..=100 if !text.chars().any(char::is_control) => Ok(text.to_owned()),
        _ => Err("expected 1 to 100 characters".into()),
    }
}

#[cfg(test)]
mod tests {
    use homing_api::shown::Reader;

    use super::*;
    use crate::config::{Settings, shown};

    #[test]
    fn an_origin_can_have_an_editors_scheme_but_no_path() {
        for text in ["*", "vscode-file://vscode-app", "https://app.example.net:8443"] {
            assert_eq!(origin(text).as_deref(), Ok(text));
        }
        assert!(origin("https://app.example.net/page").is_err() && origin("vscode-app").is_err());
    }

    #[test]
    fn a_password_is_not_shown() {
        let without_password = |url| shown::text("registry.database", url, Reader::Owner);
        let shown = without_password("postgres://planner:secret@db:5432/registry?sslmode=require");
        assert_eq!(shown, "postgres://planner:…@db:5432/registry?sslmode=require");
        let shown = without_password("postgres://db/r?password=secret&user=a");
        assert_eq!(shown, "postgres://db/r?password=…&user=…");
        for plain in ["postgres://planner@db/registry", "postgres:///registry", ""] {
            assert_eq!(without_password(plain), plain);
        }
    }

    #[test]
    fn wrong_values_are_refused_with_what_was_expected() {
        let refused = |key: &str, value: &str| {
            let mut layers = Layers::default();
            layers.flag(key, value).unwrap();
            Settings::parse(&layers).unwrap_err().to_string()
        };
        assert!(refused("registry.database", "mysql://x").contains("postgres://"));
        assert!(refused("registry.publish", "gpu").contains("tag:TAG"));
        assert!(refused("registry.peers", "ftp://x").contains("https://"));
        assert!(refused("registry.cors_origins", "https://x/page").contains("origin"));
        assert!(refused("registry.trusted_proxies", "10.0.0.0/99").contains("range"));
        assert!(
            refused("registry.allowed_hosts", "http://registry.lan").contains("without scheme")
        );
    }
}
