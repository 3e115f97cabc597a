//! `homing mcp`: MCP servers through the mesh.
//!
//! ```text
//! MCP client ──stdio──► mcp connect ──stream──► peer's daemon ─┬─► stdio server     (stdio)
//!             (local)  (driver)     (remote)                   ├─► Streamable HTTP  (http)
//!                                                              └─► HTTP+SSE         (http)
//! MCP client ──stdio──► mcp connect without a peer ──local API──► every server      (entry)
//! MCP client ──stdio──► mcp serve ──local API──► this daemon                        (serve)
//! ```
//! The peer announces whether a service uses HTTP when it accepts the stream. Standard output carries only
//! JSON-RPC.

mod assistant;
mod call;
mod clients;
mod connect;
mod driver;
mod entry;
mod expose;
mod http;
mod import;
mod install;
mod leg;
mod limits;
mod list;
mod local;
mod own_server;
mod remote;
mod requests;
mod serve;
mod stdio;
mod tools;

use std::str::FromStr;

use clap::Subcommand;
use homing_api::{ApiError, Code};
use homing_mcp_client::names::{self, SERVICE};
use homing_types::Service;

use super::Outcome;
use crate::session::Session;

/// Share MCP servers with trusted peers, or use theirs
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("mcp"))]
pub(crate) enum McpCommand {
    /// Expose an MCP server to trusted peers; persists across restarts
    #[command(after_help = help_text!("mcp-expose"))]
    Expose(Box<expose::ExposeArgs>),
    /// Expose the MCP servers in an assistant's configuration file
    #[command(after_help = help_text!("mcp-import"))]
    Import(import::ImportArgs),
    /// List the MCP tools that this agent may call
    #[command(after_help = help_text!("mcp-tools"))]
    Tools(list::ListArgs),
    /// Call a tool of a peer's MCP server and print its result
    #[command(after_help = help_text!("mcp-call"))]
    Call(call::CallArgs),
    /// Connect standard input and output to a peer's MCP server, or to all
    #[command(after_help = help_text!("mcp-connect"))]
    Connect(connect::ConnectArgs),
    /// Add all peers' tools, or one server, to an MCP client, or remove them
    #[command(after_help = help_text!("mcp-install"))]
    Install(install::InstallArgs),
    /// Serve this agent's operations as MCP tools on standard input and output
    #[command(after_help = help_text!("mcp-serve"))]
    Serve(serve::ServeArgs),
}

pub(crate) async fn run(session: &Session, command: McpCommand) -> Outcome {
    match command {
        McpCommand::Expose(args) => expose::run(session, &args).await,
        McpCommand::Import(args) => import::run(session, &args).await,
        McpCommand::Tools(args) => list::run(session, &args).await,
        McpCommand::Call(args) => call::run(session, &args).await,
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
        let service = names::service(service)?;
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
        f.write_str(&names::of(&self.peer, &self.service))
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
