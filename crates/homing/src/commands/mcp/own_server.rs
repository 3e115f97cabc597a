//! Runs one of Homing's own MCP servers on standard input and output.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use homing_api::Code;
use homing_mcp::wire::INITIALIZE;
use homing_mcp_client::server::{Dispatcher, Server};
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::task::JoinSet;

use super::local::LocalClient;
use crate::commands::{OK, Outcome};
use crate::signals;

/// How often a server whose input has ended checks that its output still has a reader.
const READER_POLL: Duration = Duration::from_millis(250);

pub(super) async fn run(server: Arc<dyn Server>) -> Outcome {
    let mut terminate = signals::terminate()?;
    let client = LocalClient::start();
    Ok(tokio::select! {
        () = serve(server, &client) => OK,
        () = client.gone() => OK,
        _ = terminate.recv() => signals::TERMINATED,
        _ = tokio::signal::ctrl_c() => Code::Interrupted.exit(),
    })
}

async fn serve(server: Arc<dyn Server>, client: &Arc<LocalClient>) {
    let dispatcher = Dispatcher::new(server.clone());
    let mut news = Some(server.clone().news());
    let mut running = JoinSet::new();

    while let Some(message) = client.next().await {
        while running.try_join_next().is_some() {}
        let news = news.take_if(|_| message.seen.method.as_deref() == Some(INITIALIZE));
        let mut answers = dispatcher.handle(message);
        if let Some(news) = news {
            // The handshake is answered before the requests that were sent right behind it.
            while let Some(answer) = answers.next().await {
                client.deliver(answer).await;
            }
            answers = news;
        }

        let client = client.clone();
        running.spawn(async move {
            while let Some(answer) = answers.next().await {
                client.deliver(answer).await;
            }
        });
    }

    server.close();
    // A script that has closed the input waits for its results, but a killed client does not.
    tokio::select! {
        _ = running.join_all() => client.finish().await,
        Some(()) = reader_gone() => {}
    }
}

/// Waits until nobody can read standard output. It gives `None` for a file.
async fn reader_gone() -> Option<()> {
    let output = std::io::stdout().as_fd().try_clone_to_owned().ok()?;
    // It is never written through this handle, so it may be a socket, and may block.
    let output = pipe::Sender::from_owned_fd_unchecked(output).ok()?;
    while !output.ready(Interest::WRITABLE).await.ok()?.is_write_closed() {
        tokio::time::sleep(READER_POLL).await;
    }
    Some(())
}
