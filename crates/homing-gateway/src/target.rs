//! Parses peers and services from paths and host names.
//!
//! ```text
//! /@PEER/SERVICE/rest?query            PEER: name, address, node ID
//! NAME.agent.internal:PORT             service "PORT"; 80 means "http", 443 means "https"
//! SERVICE.NAME.agent.internal          that service, whatever the port
//! [SERVICE.]NAME.FLEET.agent.internal  a member of a fleet; fleets take precedence over peers
//! SERVICE.fd3a-…-d04e.address.agent.internal    by address, written with hyphens
//! SERVICE.64-HEX-DIGITS.id.agent.internal       by node ID
//! SERVICE.TAG[.FLEET].tag.agent.internal        any member with the tag
//! [fd3a:…:d04e]:PORT                   by address
//! ```
//! `.internal` is reserved for private use (ICANN, 2024), so malformed names under `agent.internal`
//! are errors and are never forwarded. The same applies to `fd00::/8`.

use std::fmt;
use std::str::FromStr;

use homing_api::{ApiError, Code, HOMING};
use homing_types::fleet::{MemberName, TagRef};
use homing_types::{Address, Name, NodeId, Service};

/// The DNS zone of agent host names.
pub const ZONE: &str = "agent.internal";
/// Where OAuth clients look for the description of a protected server.
const RESOURCE_METADATA: &str = "/.well-known/oauth-protected-resource";
/// Where they look for that of the server which issues its tokens.
const ISSUER_METADATA: [&str; 2] =
    ["/.well-known/oauth-authorization-server", "/.well-known/openid-configuration"];

/// A peer as identified in a URL.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// An alias or claimed name.
    Name(Name),
    /// A name qualified by its fleet.
    Member(MemberName),
    /// An agent address.
    Address(Address),
    /// A full node ID.
    NodeId(NodeId),
    /// Any running member with a tag.
    Tag(TagRef),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Name(name) => name.fmt(f),
            Peer::Member(name) => name.fmt(f),
            Peer::Address(address) => address.fmt(f),
            Peer::NodeId(id) => id.fmt(f),
            Peer::Tag(tag) => tag.fmt(f),
        }
    }
}

impl FromStr for Peer {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        if let Some(tag) = homing_os::spelling::tag_ref(text)? {
            return Ok(Peer::Tag(tag));
        }
        let bare = text.strip_circumfix('[', ']').unwrap_or(text);
        if let Ok(id) = bare.parse() {
            return Ok(Peer::NodeId(id));
        }
        if let Ok(address) = bare.parse() {
            return Ok(Peer::Address(address));
        }
        if let Ok(name) = bare.to_ascii_lowercase().parse() {
            return Ok(Peer::Member(name));
        }
        bare.to_ascii_lowercase()
            .parse()
            .map(Peer::Name)
            .map_err(|why| homing_os::spelling::invalid_peer(text, format!("{why}")))
    }
}

/// A service of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    /// The peer that offers the service.
    pub peer: Peer,
    /// The service name or port.
    pub service: Service,
}

impl Target {
    /// Returns the host name, used as the `Host` header and as the pool key.
    #[must_use]
    pub fn authority(&self) -> String {
        let service = &self.service;
        match &self.peer {
            Peer::Name(name) => format!("{service}.{name}.{ZONE}"),
            Peer::Member(name) => format!("{service}.{name}.{ZONE}"),
            Peer::Address(address) => {
                format!("{service}.{}.address.{ZONE}", address.to_string().replace(':', "-"))
            }
            Peer::NodeId(id) => format!("{service}.{id}.id.{ZONE}"),
            Peer::Tag(TagRef { tag, fleet: None }) => format!("{service}.{tag}.tag.{ZONE}"),
            Peer::Tag(TagRef { tag, fleet: Some(fleet) }) => {
                format!("{service}.{tag}.{fleet}.tag.{ZONE}")
            }
        }
    }

    /// Returns the gateway path, without a trailing slash.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/@{}/{}", self.peer, self.service)
    }

    /// Returns the service that the gateway opens for a host, or `None` outside the mesh.
    ///
    /// # Errors
    /// `usage` for a malformed host name in [`ZONE`].
    pub fn of_host(
        host: &str,
        port: u16,
        is_fleet: impl Fn(&Name) -> bool,
    ) -> Result<Option<Self>, ApiError> {
        Ok(match Destination::resolve(host, port, is_fleet)? {
            Destination::Mesh(target) => Some(target),
            Destination::External { .. } => None,
        })
    }

    /// Parses the labels before [`ZONE`].
    fn of_labels(labels: &str, port: u16) -> Result<Self, ApiError> {
        let parts: Vec<&str> = labels.split('.').collect();

        // The arms with a fixed last label must come before the one that takes it for a fleet.
        let (peer, service) = match parts[..] {
            [name] => (name.parse()?, service_of_port(port)),
            [service, name] => (name.parse()?, self::service(service)?),
            [service, address, "address"] => {
                (address.replace('-', ":").parse()?, self::service(service)?)
            }
            [service, id, "id"] => (id.parse()?, self::service(service)?),
            [service, tag, "tag"] => (format!("tag:{tag}").parse()?, self::service(service)?),
            [service, tag, fleet, "tag"] => {
                (format!("tag:{tag}.{fleet}").parse()?, self::service(service)?)
            }
            [service, name, fleet] => (format!("{name}.{fleet}").parse()?, self::service(service)?),
            _ => {
                return Err(ApiError::new(
                    Code::Usage,
                    format!(
                        "{:?} is not a valid agent host name",
                        cut(&format!("{labels}.{ZONE}"))
                    ),
                )
                .hint(format!("NAME.{ZONE} or SERVICE.NAME.{ZONE}")));
            }
        };

        Ok(Self { peer, service })
    }
}

/// Where a proxied request or connection goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// A peer's service.
    Mesh(Target),
    /// A host outside the mesh.
    External {
        /// Name or IP, without brackets.
        host: String,
        port: u16,
    },
}

impl Destination {
    /// Classifies a client's host. `A.B` means a member if `B` is a fleet, and otherwise a service.
    pub(crate) fn resolve(
        host: &str,
        port: u16,
        is_fleet: impl Fn(&Name) -> bool,
    ) -> Result<Self, ApiError> {
        let lower = host.trim_end_matches('.').to_ascii_lowercase();
        let labels = lower.strip_suffix(ZONE).and_then(|rest| rest.strip_suffix('.'));
        match labels.and_then(|labels| labels.parse::<MemberName>().ok()) {
            Some(name) if is_fleet(&name.fleet) => {
                Ok(Self::Mesh(Target { peer: Peer::Member(name), service: service_of_port(port) }))
            }
            _ => Self::of(host, port),
        }
    }

    /// Classifies a host, which may be in brackets.
    pub(crate) fn of(host: &str, port: u16) -> Result<Self, ApiError> {
        let bare = host.strip_circumfix('[', ']').unwrap_or(host);
        let host = bare.trim_end_matches('.').to_ascii_lowercase();
        if let Ok(address) = host.parse() {
            let service = service_of_port(port);
            return Ok(Destination::Mesh(Target { peer: Peer::Address(address), service }));
        }
        if host == ZONE {
            return Target::of_labels("", port).map(Destination::Mesh);
        }
        match host.strip_suffix(ZONE).and_then(|rest| rest.strip_suffix('.')) {
            Some(labels) => Target::of_labels(labels, port).map(Destination::Mesh),
            None if host.is_empty() => Err(ApiError::new(Code::Usage, "the host is missing")),
            None => Ok(Destination::External { host, port }),
        }
    }
}

/// A parsed `/@PEER/SERVICE/…` path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Route<'a> {
    pub(crate) target: Target,
    /// The `/@PEER/SERVICE` part, as written.
    pub(crate) prefix: &'a str,
    /// The remaining path and query, which may lack a leading slash.
    pub(crate) rest: &'a str,
}

impl<'a> Route<'a> {
    /// Returns the route of a request, and the path that the service is asked for.
    ///
    /// OAuth clients look for metadata by putting `/.well-known/NAME` before a URL's whole path
    /// (RFC 8414 §3.1, RFC 9728 §3.1).
    pub(crate) fn with_path(asked: &'a str) -> Result<(Self, String), ApiError> {
        if let Some(path) = asked.strip_prefix(RESOURCE_METADATA) {
            // A server derives this path from its public URL, as its clients do.
            return Ok((Self::of(path)?, asked.to_owned()));
        }
        let name = ISSUER_METADATA.into_iter().find(|name| asked.starts_with(name));
        let route = Self::of(&asked[name.map_or(0, str::len)..])?;
        let start = name.unwrap_or(if route.rest.starts_with('/') { "" } else { "/" });
        let path = format!("{start}{}", route.rest);
        Ok((route, path))
    }

    pub(crate) fn of(path: &'a str) -> Result<Self, ApiError> {
        let ends = |text: &str| text.find(['/', '?']).unwrap_or(text.len());
        let inner = path.strip_prefix('/').ok_or_else(no_route)?;
        let (peer, rest) = inner.split_at(ends(inner));
        let peer = plain(peer);
        let peer = peer.strip_prefix('@').ok_or_else(no_route)?.parse()?;
        let rest = rest.strip_prefix('/').ok_or_else(no_service)?;
        let (service, rest) = rest.split_at(ends(rest));
        if service.is_empty() {
            return Err(no_service());
        }
        let target = Target { peer, service: self::service(service)? };
        let prefix = &path[..path.len() - rest.len()];
        Ok(Self { target, prefix, rest })
    }
}

/// Decodes the percent-encoded characters that can occur in a peer.
fn plain(segment: &str) -> String {
    let mut text = segment.to_owned();
    if !text.contains('%') {
        return text;
    }
    for (encoded, sign) in [
        ("%40", "@"),
        ("%3A", ":"),
        ("%3a", ":"),
        ("%5B", "["),
        ("%5b", "["),
        ("%5D", "]"),
        ("%5d", "]"),
    ] {
        text = text.replace(encoded, sign);
    }
    text
}

fn service(text: &str) -> Result<Service, ApiError> {
    text.to_ascii_lowercase().parse().map_err(|why| {
        ApiError::new(Code::Usage, format!("{:?} is not a valid service name", cut(text)))
            .why(format!("{why}"))
            .hint("use a name such as mcp, or a port number")
    })
}

fn service_of_port(port: u16) -> Service {
    let name = match port {
        80 => "http".to_owned(),
        443 => "https".to_owned(),
        port => port.to_string(),
    };
    name.parse().expect("a number is a label")
}

fn no_route() -> ApiError {
    ApiError::new(Code::NotFound, "unknown gateway path").hint(format!(
        "use /@PEER/SERVICE/…, or get the proxy URLs: {HOMING} url PEER/SERVICE --json"
    ))
}

fn no_service() -> ApiError {
    ApiError::new(Code::NotFound, "the path has no service name").hint("/@PEER/SERVICE/…")
}

fn cut(text: &str) -> String {
    text.chars().take(80).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ADDRESS: &str = "fd3a:91c2:77e0:4b1d:9f02:6c8a:e511:d04e";

    fn mesh(host: &str, port: u16) -> (String, String) {
        match Destination::of(host, port).unwrap() {
            Destination::Mesh(t) => (t.peer.to_string(), t.service.to_string()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn hosts_of_the_zone_name_a_peer_and_a_service() {
        let expect = |host: &str, port, peer: &str, service: &str| {
            assert_eq!(mesh(host, port), (peer.to_owned(), service.to_owned()), "{host}:{port}");
        };
        expect("agent-b.agent.internal", 8080, "agent-b", "8080");
        expect("Agent-B.Agent.Internal.", 80, "agent-b", "http");
        expect("agent-b.agent.internal", 443, "agent-b", "https");
        expect("mcp.agent-b.agent.internal", 80, "agent-b", "mcp");
        expect(&format!("[{ADDRESS}]"), 22, ADDRESS, "22");
        expect(ADDRESS, 80, ADDRESS, "http");
    }

    #[test]
    fn malformed_agent_hosts_are_not_forwarded() {
        for host in
            ["agent.internal", "a.b.c.d.agent.internal", "_x.agent.internal", ".agent.internal", ""]
        {
            assert_eq!(Destination::of(host, 80).unwrap_err().code, Code::Usage, "{host}");
        }
        for host in [
            "example.com",
            "notagent.internal",
            "agent.internal.example.com",
            "127.0.0.1",
            "::1",
            "2001:db8::1",
        ] {
            assert_matches!(Destination::of(host, 80).unwrap(), Destination::External { .. });
        }
    }

    #[test]
    fn an_authority_reads_back_as_its_target() {
        let id = "3a".repeat(32);
        for peer in ["agent-b", ADDRESS, "fd00::1", &id] {
            for service in ["mcp", "8080", "80"] {
                let target =
                    Target { peer: peer.parse().unwrap(), service: service.parse().unwrap() };
                let again = Destination::of(&target.authority(), 80).unwrap();
                assert_eq!(again, Destination::Mesh(target));
            }
        }
    }

    #[test]
    fn a_path_is_taken_apart() {
        let parts = |path: &str| {
            let route = Route::of(path).unwrap();
            let peer = route.target.peer.to_string();
            (peer, route.target.service.to_string(), route.prefix.to_owned(), route.rest.to_owned())
        };
        let of = |a: &str, b: &str, c: &str, d: &str| (a.into(), b.into(), c.into(), d.into());
        assert_eq!(parts("/@agent-b/mcp/x/y?z"), of("agent-b", "mcp", "/@agent-b/mcp", "/x/y?z"));
        assert_eq!(parts("/@agent-b/mcp"), of("agent-b", "mcp", "/@agent-b/mcp", ""));
        assert_eq!(parts("/@agent-b/mcp?q=/a"), of("agent-b", "mcp", "/@agent-b/mcp", "?q=/a"));
        assert_eq!(
            parts("/%40agent-b/8080//a/../b"),
            of("agent-b", "8080", "/%40agent-b/8080", "//a/../b")
        );
        assert_eq!(parts(&format!("/@[{ADDRESS}]/a/")).0, ADDRESS);
        assert_eq!(parts("/@fd00%3A%3a1/a/").0, "fd00::1");
        for wrong in [
            "/",
            "*",
            "",
            "/agent-b/mcp",
            "/@agent-b",
            "/@agent-b/",
            "/@agent-b?x",
            "/@/mcp",
            "/@a b/mcp",
            "/@a/b@c",
        ] {
            assert!(Route::of(wrong).is_err(), "{wrong}");
        }
    }
}
