//! `mcp connect`: serves a local client from a peer's MCP server, and releases the server on exit.

use std::sync::Arc;

use clap::Args;
use homing_api::Code;
use homing_mcp_client::client::reply::resolve;
use homing_mcp_client::tunnel::Tunnel;
use tokio::time::timeout;

use super::driver::Driver;
use super::limits::SHUTDOWN_TIMEOUT;
use super::local::LocalClient;
use super::remote::Remote;
use super::{Target, entry};
use crate::commands::{OK, Outcome};
use crate::session::Session;
use crate::signals;

#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    /// The peer's name, address or node ID, or tag:TAG, and its service unless that is mcp [default: all peers]
    #[arg(value_name = "PEER[/SERVER]")]
    target: Option<Target>,
    /// Reconnect when the peer is offline or the stream breaks; --timeout limits each outage
    #[arg(long, requires = "target")]
    retry: bool,
    #[command(flatten)]
    transport: TransportArgs,
    #[command(flatten)]
    entry: entry::EntryArgs,
}

#[derive(Debug, Args)]
pub(super) struct TransportArgs {
    /// Use HTTP even if the peer does not announce it (for a server exposed by port number)
    #[arg(long, requires = "target")]
    pub(super) http: bool,
    /// Path of the MCP endpoint within the service; implies --http [default: try /, /mcp, /sse]
    #[arg(long, value_parser = parse_path, requires = "target")]
    pub(super) path: Option<String>,
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    let path = resolve("/", text).filter(|path| path.starts_with('/'));
    path.ok_or("expected a path such as /mcp")
}

pub(super) async fn run(session: &Session, args: &ConnectArgs) -> Outcome {
    let Some(target) = &args.target else { return entry::run(session, &args.entry).await };
    let tunnel =
        Tunnel::new(session.client()?, &target.peer, &target.service, session.answer_timeout());
    let mut terminate = signals::terminate()?;
    let client = LocalClient::start();
    let remote = Arc::new(Remote::new(tunnel, client.clone(), args.retry, session.timeout));
    let mut driver = Driver::new(remote, &args.transport);
    let forwarding = async {
        let result = tokio::select! {
            result = driver.run() => result,
            () = client.gone() => Ok(()),
        };
        client.finish().await;
        result.map(|()| OK)
    };
    let outcome = tokio::select! {
        outcome = forwarding => outcome,
        _ = terminate.recv() => Ok(signals::TERMINATED),
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
    };
    timeout(SHUTDOWN_TIMEOUT, driver.close()).await.ok();
    outcome
}
