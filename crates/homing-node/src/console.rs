//! Runs `homing-console` inside the daemon, as a client of the daemon's own socket.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use homing_api::Client;
use homing_console::Role;
use homing_home::config::keys::Key;
use homing_os::shares::Shares;
use homing_os::task;
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_types::Service;
use tokio::sync::{Semaphore, mpsc};

pub(crate) use homing_console::Console;

/// Concurrent requests through the tunnel; further ones wait.
const STREAMS_MAX: usize = 256;
/// Concurrent requests of one peer; further ones are reset.
const STREAMS_PER_PEER_MAX: usize = 32;

/// Starts the console if there is a local API. Without `listen`, it opens a port only on demand.
pub(crate) async fn start(
    socket: Option<PathBuf>,
    listen: Option<SocketAddr>,
    Dialer { agent, streams, health, .. }: &Dialer,
) -> Option<Arc<Console>> {
    let describe = |key: &str| Key::find(key).map(|key| key.about);
    let console = Arc::new(Console::new(Client::new(socket?), describe));
    if let Some(address) = listen
        && let Err(error) = console.listen(address).await
    {
        health.raise("console_off", format!("cannot listen on {address}: {error}"));
    }
    agent.spawn(serve_peers(console.clone(), streams.listen_console()));
    let (ended, stopping) = (agent.ended(), console.clone());
    task::spawn(async move {
        ended.await;
        stopping.shut_down().await;
    });
    Some(console)
}

async fn serve_peers(console: Arc<Console>, mut streams: mpsc::Receiver<Stream>) {
    let (slots, shares) = (Arc::new(Semaphore::new(STREAMS_MAX)), Shares::of(STREAMS_PER_PEER_MAX));
    while let Some(stream) = streams.recv().await {
        let Some(share) = shares.take(stream.peer()) else {
            stream.abort();
            continue;
        };
        let slot = slots.clone().acquire_owned().await.expect("never closed");
        let is_admin = stream.service().as_str() == Service::CONSOLE_ADMIN;
        let role = if is_admin { Role::Admin } else { Role::Viewer };
        let (console, peer, severed) = (console.clone(), stream.peer(), stream.severed());
        task::spawn(async move {
            tokio::select! {
                () = console.serve_peer(Box::new(stream), peer, role) => {}
                () = severed => {}
            }
            drop((slot, share));
        });
    }
}
