//! `homing mcp`: MCP servers through the mesh.
//!
//! ```text
//! MCP client ──stdio──► mcp connect ──stream──► peer's daemon ─┬─► stdio server     (stdio)
//!             (local)  (router)     (remote)                   ├─► Streamable HTTP  (streamable)
//!                                                              └─► HTTP+SSE         (http_sse)
//! MCP client ──stdio──► mcp serve ──local API──► this daemon                        (serve)
//! ```
//! The peer announces whether a service uses HTTP when it accepts the stream. Standard output carries only
//! JSON-RPC.

mod clients;
mod connect;
mod driver;
mod expose;
mod headers;
mod http;
mod http_session;
mod http_sse;
mod install;
mod leg;
mod limits;
mod local;
mod remote;
mod requests;
mod router;
mod serve;
mod settings;
mod stdio;
mod streamable;
mod tools;

use std::str::FromStr;

use clap::Subcommand;
use homing_api::{ApiError, Code};
use homing_base::Service;

use super::Outcome;
use crate::session::Session;

/// The default service name.
pub(crate) const SERVICE: &str = "mcp";

/// Share MCP servers with trusted peers, or use theirs
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("mcp"))]
pub(crate) enum McpCommand {
    /// Expose an MCP server to trusted peers; persists across restarts
    #[command(after_help = help_text!("mcp-expose"))]
    Expose(expose::ExposeArgs),
    /// Connect standard input and output to a peer's MCP server
    #[command(after_help = help_text!("mcp-connect"))]
    Connect(connect::ConnectArgs),
    /// Add a peer's MCP server to the configuration of an MCP client
    #[command(after_help = help_text!("mcp-install"))]
    Install(install::InstallArgs),
    /// Serve this agent's operations as MCP tools on standard input and output
    #[command(after_help = help_text!("mcp-serve"))]
    Serve(serve::ServeArgs),
}

pub(crate) async fn run(session: &Session, command: McpCommand) -> Outcome {
    match command {
        McpCommand::Expose(args) => expose::run(session, &args).await,
        McpCommand::Connect(args) => connect::run(session, &args).await,
        McpCommand::Install(args) => install::run(session, &args).await,
        McpCommand::Serve(args) => serve::run(session, &args).await,
    }
}

/// `PEER` or `PEER/SERVER`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Target {
    peer: String,
    service: Service,
}

impl FromStr for Target {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        let (peer, service) = text.split_once('/').unwrap_or((text, SERVICE));
        let service = tools::service(service)?;
        if peer.is_empty() {
            return Err(ApiError::new(
                Code::Usage,
                "the peer is missing; expected PEER or PEER/SERVER",
            ));
        }
        Ok(Self { peer: peer.to_owned(), service })
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.service.as_str() {
            SERVICE => f.write_str(&self.peer),
            other => write!(f, "{}/{other}", self.peer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_peer_with_an_optional_service() {
        let target = |text: &str| text.parse::<Target>().map(|t| (t.peer, t.service.to_string()));
        assert_eq!(target("agent-b").unwrap(), ("agent-b".into(), "mcp".into()));
        assert_eq!(target("fd3a::1/files").unwrap(), ("fd3a::1".into(), "files".into()));
        assert!(target("/files").is_err() && target("a/b/c").is_err() && target("a/").is_err());
        assert_eq!("agent-b/mcp".parse::<Target>().unwrap().to_string(), "agent-b");
    }
}
