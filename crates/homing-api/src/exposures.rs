//! Exposed services: local programs and files that trusted peers reach by name.
//!
//! ```text
//! POST /v1/services       ExposeRequest → Exposed     persistent and idempotent
//! GET  /v1/services       → Services
//! POST /v1/services/rm    UnexposeRequest → homing.done/v1
//! POST /v1/services/preview  ExposeRequest → ServicePreview
//! POST /v1/services/held  ExposeRequest → SSE `event: exposed`; lasts as long as the response
//! ```
//! [`Target::parse`] reads the command-line forms of a target (`8080`,
//! `https://127.0.0.1:3000/app`, `unix:/run/db.sock`, `./site`); over HTTP a target is an object
//! with a `kind`.

use std::path::{Path, PathBuf};

use homing_types::Service;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::error::{ApiError, Code};
use crate::plan::Apply;
use crate::shown::{self, Reader};

/// The maximum number of arguments of a command, including the program.
pub const ARGUMENTS_MAX: usize = 256;
/// The maximum total size of a command's arguments.
pub const ARGUMENT_BYTES_MAX: usize = 32 * 1_024;
/// The default ports of common servers that do not speak HTTP.
pub const NOT_HTTP_PORTS: &[u16] = &[
    21, 22, 23, 3389, 5900, // FTP, SSH, Telnet, RDP, VNC
    25, 110, 143, 465, 587, 993, 995, // mail
    53, 389, 445, 636, 2049, // DNS, LDAP, SMB, LDAPS, NFS
    1433, 1521, 3306, 5432, 6379, 11211, 27017, // databases and caches
    1883, 4222, 5672, 9092, // MQTT, NATS, AMQP, Kafka
];

/// The local resource behind a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Target {
    /// A TCP server: `8080` (this machine), `db.lan:5432`.
    Tcp {
        /// A host name or an IP address, IPv6 without brackets.
        host: String,
        /// The port, from 1 to 65,535.
        port: u16,
    },
    /// A web server, below the path of the URL: `http://127.0.0.1:3000/app`.
    Url {
        /// An `http` or `https` URL without a login or a fragment. Each request gets its query.
        url: String,
    },
    /// A Unix socket: `unix:/run/db.sock`.
    Unix {
        /// The absolute path.
        path: PathBuf,
    },
    /// A directory, served read-only over HTTP.
    Directory {
        /// The absolute path.
        path: PathBuf,
    },
    /// One process per stream, with the stream as its standard input and output.
    Command {
        /// The program and its arguments, executed without a shell.
        argv: Vec<String>,
        /// The absolute working directory; defaults to the daemon's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cwd: Option<PathBuf>,
    },
}

/// How traffic to the target is handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Uses HTTP for URLs and directories and raw bytes for commands; for ports and sockets,
    /// detects the protocol per stream.
    #[default]
    Auto,
    /// Accepts only HTTP, rewriting headers and adding the peer's identity.
    Http,
    /// Forwards bytes unchanged.
    Tcp,
}

/// The file whose headers a service adds to requests. Its content is never shown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HeaderFileView {
    /// The service.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The file's absolute path.
    pub path: PathBuf,
    /// Who may use the service; absent if the file has not been inspected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spenders: Option<Vec<Spender>>,
    /// Why the file cannot be used now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
}

impl HeaderFileView {
    /// Describes a file that has not been inspected.
    #[must_use]
    pub fn new(service: Service, path: PathBuf) -> Self {
        Self { service, path, spenders: None, error: None }
    }
}

/// A peer or a set of members whose requests get a service's secret headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Spender {
    /// For display: a peer's name, `tag:worker` or `every member of research`.
    pub who: String,
    /// What allows it, such as `research rule 3`.
    pub rule: String,
    /// The limits on tools, methods, paths and rates, in words.
    pub limits: Vec<String>,
}

impl Spender {
    /// Creates the description.
    #[must_use]
    pub fn new(who: String, rule: String, limits: Vec<String>) -> Self {
        Self { who, rule, limits }
    }
}

/// The request body of `POST /v1/services/rm`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UnexposeRequest {
    /// The service to remove.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Service,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl Target {
    /// Parses the command-line form of a target, resolving relative paths against `base`.
    ///
    /// # Errors
    /// `usage` if the text is not a valid target.
    pub fn parse(text: &str, base: &Path) -> Result<Self, ApiError> {
        if text.bytes().all(|b| b.is_ascii_digit()) && !text.is_empty() {
            return Ok(Self::Tcp { host: "localhost".into(), port: port(text)? });
        }
        if let Some(path) = text.strip_prefix("unix:") {
            return Ok(Self::Unix { path: base.join(path) });
        }
        if text.starts_with("http://") || text.starts_with("https://") {
            return Ok(Self::Url { url: text.to_owned() });
        }
        if text.contains("://") {
            // An error about a missing directory would repeat a password.
            return check_url(text).map(|()| Self::Url { url: text.to_owned() });
        }

        // A directory comes before HOST:PORT, because a path may contain a colon.
        let path = base.join(text);
        let named = !text.is_empty() && path.is_dir();
        if text.contains('/') || [".", ".."].contains(&text) || named {
            return Ok(Self::Directory { path });
        }

        match text.rsplit_once(':') {
            Some((port, _)) if port.parse::<u16>().is_ok_and(|port| port > 0) => {
                Err(ApiError::new(Code::Usage, format!("{text:?} is not a valid target"))
                    .why("peers reach a service by its name, so there is no second port")
                    .hint("give only the port on which the program listens"))
            }
            Some((host, number)) if !host.is_empty() => {
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                Ok(Self::Tcp { host, port: port(number)? })
            }
            _ => Err(ApiError::new(
                Code::Usage,
                format!("{text:?} is not a valid target"),
            )
            .hint(
                "use PORT, HOST:PORT, http://HOST:PORT/PATH, unix:/PATH, a directory, or -- CMD ARGS",
            )),
        }
    }

    /// Returns the TCP port of a server or a URL.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Tcp { port, .. } => Some(*port),
            Self::Url { url } => Url::parse(url).ok()?.port_or_known_default(),
            _ => None,
        }
    }

    /// Returns the default service name: the port, or the name of the file or program.
    #[must_use]
    pub fn default_name(&self) -> Option<Service> {
        let text = match self {
            Self::Tcp { .. } | Self::Url { .. } => self.port()?.to_string(),
            Self::Unix { path } => path.file_stem()?.to_string_lossy().into_owned(),
            Self::Directory { path } => path.file_name()?.to_string_lossy().into_owned(),
            Self::Command { argv, .. } => {
                Path::new(argv.first()?).file_stem()?.to_string_lossy().into_owned()
            }
        };
        label(&text).parse().ok()
    }

    /// Checks limits, that paths are absolute, and that a URL is usable.
    ///
    /// # Errors
    /// `usage`, with the reason.
    pub fn check(&self) -> Result<(), ApiError> {
        let wrong = |what: String| Err(ApiError::new(Code::Usage, what));
        match self {
            Self::Tcp { port: 0, .. } => wrong("the port must be between 1 and 65535".into()),
            Self::Tcp { host, .. } if host.is_empty() || host.len() > 253 => {
                wrong("the host name must have 1 to 253 characters".into())
            }
            Self::Url { url } => check_url(url),
            Self::Unix { path } | Self::Directory { path } if !path.is_absolute() => {
                wrong(format!("{} is not an absolute path", path.display()))
            }
            Self::Command { argv, cwd } => {
                let bytes: usize = argv.iter().map(String::len).sum();
                let fits = argv.len() <= ARGUMENTS_MAX && bytes <= ARGUMENT_BYTES_MAX;
                match argv.first() {
                    Some(program) if fits && !program.is_empty() => match cwd {
                        Some(cwd) if !cwd.is_absolute() => {
                            wrong(format!("{} is not an absolute path", cwd.display()))
                        }
                        _ => Ok(()),
                    },
                    Some(_) => wrong(
                        "the command needs a program and is limited to 256 arguments and 32 KiB"
                            .into(),
                    ),
                    None => wrong("the command must not be empty".into()),
                }
            }
            _ => Ok(()),
        }
    }
}

/// Formats the target in its command-line form, without whatever could be a secret.
impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &shown::target(self, Reader::Owner) {
            Self::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp { host, port } => write!(f, "{host}:{port}"),
            Self::Url { url } => f.write_str(url),
            Self::Unix { path } => write!(f, "unix:{}", path.display()),
            Self::Directory { path } => write!(f, "{}", path.display()),
            Self::Command { argv, .. } => {
                let words: Vec<_> = argv.iter().map(|word| shown::quote(word)).collect();
                write!(f, "-- {}", words.join(" "))
            }
        }
    }
}

fn port(text: &str) -> Result<u16, ApiError> {
    text.parse().ok().filter(|port| *port != 0).ok_or_else(|| {
        ApiError::new(Code::Usage, format!("{text:?} is not a valid port"))
            .why("ports range from 1 to 65535")
    })
}

fn check_url(text: &str) -> Result<(), ApiError> {
    let wrong = |why: &str| {
        Err(ApiError::new(
            Code::Usage,
            format!("{:?} cannot be exposed", shown::url(text, Reader::Owner)),
        )
        .why(why)
        .hint("use http://HOST:PORT or https://HOST:PORT, optionally with a path and a query"))
    };
    let url = match Url::parse(text) {
        Ok(url) => url,
        Err(error) => return wrong(&error.to_string()),
    };
    if !["http", "https"].contains(&url.scheme()) {
        return wrong("the scheme must be http or https");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return wrong("the URL must not contain credentials; put them in a --header-file");
    }
    if url.fragment().is_some() {
        return wrong("the URL must not contain a fragment");
    }
    Ok(())
}

/// Converts text to a DNS label of at most 32 characters.
#[must_use]
pub fn label(text: &str) -> String {
    let plain = |c: char| match c.to_ascii_lowercase() {
        c if c.is_ascii_alphanumeric() => c,
        _ => '-',
    };
    let text: String = text.chars().map(plain).take(32).collect();
    text.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Target {
        Target::parse(text, Path::new("/srv")).unwrap()
    }

    #[test]
    fn targets_parse_from_their_command_line_forms() {
        let local = Target::Tcp { host: "localhost".into(), port: 8080 };
        assert_eq!(parse("8080"), local);
        assert_eq!(parse("[::1]:80"), Target::Tcp { host: "::1".into(), port: 80 });
        assert_eq!(parse("unix:db.sock"), Target::Unix { path: "/srv/db.sock".into() });
        assert_eq!(parse("./site"), Target::Directory { path: "/srv/./site".into() });
        assert_eq!(parse("http://a/b"), Target::Url { url: "http://a/b".into() });
        for none in ["", "0", "65536", "a", "a:b", ":80"] {
            assert_eq!(Target::parse(none, Path::new("/srv")).unwrap_err().code, Code::Usage);
        }
    }

    #[test]
    fn names_come_from_ports_paths_and_programs() {
        let name = |target: Target| target.default_name().map(|name| name.to_string());
        assert_eq!(name(parse("8080")).as_deref(), Some("8080"));
        assert_eq!(name(parse("https://example.org/x")).as_deref(), Some("443"));
        assert_eq!(name(parse("unix:/run/My_DB.sock")).as_deref(), Some("my-db"));
        assert_eq!(name(parse("/srv/site")).as_deref(), Some("site"));
        let argv = vec!["/usr/bin/server.py".into(), "-v".into()];
        assert_eq!(name(Target::Command { argv, cwd: None }).as_deref(), Some("server"));
        assert_eq!(name(Target::Directory { path: "/".into() }), None);
    }

    #[test]
    fn invalid_targets_are_rejected() {
        for url in ["http://", "http://u@a", "http://a#b", "http://:p@a"] {
            assert!(Target::Url { url: url.into() }.check().is_err(), "{url}");
        }
        assert!(Target::Url { url: "https://a:1/b/?c".into() }.check().is_ok());
        assert!(Target::Command { argv: vec![], cwd: None }.check().is_err());
        assert!(Target::Unix { path: "a".into() }.check().is_err());
    }
}
