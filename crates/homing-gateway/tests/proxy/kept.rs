//! Tests POSTs on kept streams, against hosts that close them in each way.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use homing_gateway::limits::SERVER_FRESH_IDLE_MAX;
use homing_gateway::{Settings, hop};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Barrier;

use crate::support::{World, head};

const SERVED: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";

#[tokio::test]
async fn a_post_takes_an_idle_stream_only_if_a_close_would_be_announced() {
    let cases = [
        (hop::FAREWELL_GIVEN, SERVED, "204", 1),
        (hop::FAREWELL_GIVEN, hop::FAREWELL, "204", 2),
        // The request may have run.
        (hop::FAREWELL_GIVEN, &[][..], "502", 1),
        ("timeout=2", &[][..], "204", 2),
    ];
    let runs = cases.map(|(keep_alive, second, status, streams)| async move {
        let world = host(keep_alive, second, 1).await;
        assert_eq!(post(&world).await, "204");
        tokio::time::sleep(SERVER_FRESH_IDLE_MAX * 11 / 10).await;
        assert_eq!(post(&world).await, status, "{keep_alive}");
        assert_eq!(world.mesh.opened.load(Ordering::SeqCst), streams, "{keep_alive} {status}");
    });
    join_all(runs).await;
}

#[tokio::test]
async fn as_many_streams_are_kept_as_were_in_use() {
    let world = host(hop::FAREWELL_GIVEN, SERVED, 50).await;
    for _ in 0..2 {
        assert_eq!(join_all((0..50).map(|_| post(&world))).await, ["204"; 50]);
    }
    assert_eq!(world.mesh.opened.load(Ordering::SeqCst), 50);
}

/// Starts a host that answers `together` requests at once. To the second request on a stream, it
/// writes `second` and closes.
async fn host(keep_alive: &'static str, second: &'static [u8], together: usize) -> World {
    let world = World::new(Settings::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    world.mesh.place("agent-b", "kept", listener.local_addr().unwrap());
    let all_arrived = Arc::new(Barrier::new(together));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let all_arrived = all_arrived.clone();
            tokio::spawn(async move {
                assert!(head(&mut stream).await.contains(hop::FAREWELL_WANTED));
                all_arrived.wait().await;
                let first = format!("HTTP/1.1 204 No Content\r\nKeep-Alive: {keep_alive}\r\n\r\n");
                stream.write_all(first.as_bytes()).await.unwrap();
                if stream.read_u8().await.is_ok() {
                    head(&mut stream).await;
                    all_arrived.wait().await;
                    stream.write_all(second).await.unwrap();
                }
            });
        }
    });
    world
}

/// Returns the status of a POST.
async fn post(world: &World) -> String {
    let headers = format!("Host: {}\r\nConnection: close\r\n\r\n", world.gateway);
    world.raw(&format!("POST /@agent-b/kept/ HTTP/1.1\r\n{headers}")).await[9..12].to_owned()
}
