//! `mcp connect`: chooses the transport to a peer's MCP server and releases the server on exit.

use std::sync::Arc;

use clap::Args;
use homing_api::Code;
use homing_api::streams::Protocol;
use tokio::time::timeout;

use super::limits::SHUTDOWN_TIMEOUT;
use super::local::LocalClient;
use super::remote::Remote;
use super::stdio::Stdio;
use super::streamable::Streamable;
use super::{Target, http};
use crate::commands::tunnel::Tunnel;
use crate::commands::{OK, Outcome};
use crate::session::Session;
use crate::signals;

#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    /// The peer's name, address or node ID, or tag:TAG, and optionally its service [default: mcp]
    #[arg(value_name = "PEER[/SERVER]")]
    target: Target,
    /// Reconnect when the peer is offline or the stream breaks; --timeout limits each outage
    #[arg(long)]
    retry: bool,
    #[command(flatten)]
    transport: TransportArgs,
}

#[derive(Debug, Args)]
pub(super) struct TransportArgs {
    /// Use HTTP even if the peer does not announce it (for a server exposed by port number)
    #[arg(long)]
    pub(super) http: bool,
    /// Path of the MCP endpoint within the service; implies --http [default: try /, /mcp, /sse]
    #[arg(long, value_parser = parse_path)]
    pub(super) path: Option<String>,
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    let path = http::resolve("/", text).filter(|path| path.starts_with('/'));
    path.ok_or("expected a path such as /mcp")
}

pub(super) async fn run(session: &Session, args: &ConnectArgs) -> Outcome {
    let tunnel = Tunnel::new(session, &args.target.peer, &args.target.service)?;
    let mut terminate = signals::terminate()?;
    let client = LocalClient::start();
    let remote = Arc::new(Remote::new(tunnel, client.clone(), args.retry, session.timeout));
    let mut stdio = Stdio::new(remote.clone());
    let streamable = Streamable::new(remote.clone(), args.transport.path.clone());
    let transport = async {
        let stream = remote.open().await?;
        let TransportArgs { http, path } = &args.transport;
        if !http && path.is_none() && stream.protocol != Protocol::Http {
            return stdio.run(stream).await;
        }
        // HTTP servers close idle connections, so each request opens its own.
        drop(stream);
        streamable.run().await
    };
    let forwarding = async {
        let result = tokio::select! {
            result = transport => result,
            () = client.gone() => Ok(()),
        };
        if let Err(error) = &result {
            client.fail_sent(error, None).await;
        }
        client.finish().await;
        result.map(|()| OK)
    };
    let outcome = tokio::select! {
        outcome = forwarding => outcome,
        _ = terminate.recv() => Ok(signals::TERMINATED),
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
    };
    timeout(SHUTDOWN_TIMEOUT, async { tokio::join!(stdio.close(), streamable.close()) }).await.ok();
    outcome
}
