//! Tests services that several programs share, and that drain when their program lets go.

use homing_api::client::EventStream;
use homing_api::documents::ExposeRequest;
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_node::{Node, Stream};
use homing_testing::{WAIT_LIMIT, until_async};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::node::common::{client, establish_trust, pair};

struct World {
    server: Node,
    caller: Node,
    _homes: [TempDir; 2],
}

impl World {
    async fn new() -> Self {
        let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (server, caller) = pair(homes[0].path(), homes[1].path()).await;
        establish_trust(&server, &caller).await;
        Self { server, caller, _homes: homes }
    }

    /// Holds `api` for a new local port, with the terms in `query`.
    async fn hold(&self, query: &str) -> Result<(EventStream, TcpListener), ApiError> {
        let worker = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = worker.local_addr().unwrap().port();
        let target = Target::Tcp { host: "127.0.0.1".into(), port };
        let mut request = ExposeRequest::new(target, Some("api".parse().unwrap()));
        request.options.mode = Mode::Http;
        let (path, body) = (format!("/v1/services/held?{query}"), serde_json::to_vec(&request));
        Ok((client(&self.server).stream_events(&path, body.ok()).await?, worker))
    }

    async fn open(&self) -> Result<Stream, ApiError> {
        let peer = self.server.node_id().to_string();
        self.caller.connect(&peer, &"api".parse().unwrap(), WAIT_LIMIT).await
    }

    /// Sends a request that must reach `worker`, and returns both ends before it is answered.
    async fn call(&self, worker: &TcpListener) -> (Stream, TcpStream) {
        let mut stream = self.open().await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost: api\r\n\r\n").await.unwrap();
        let (mut served, _) = timeout(WAIT_LIMIT, worker.accept()).await.unwrap().unwrap();
        read_through(&mut served, "\r\n\r\n").await;
        (stream, served)
    }
}

async fn read_through(from: &mut (impl AsyncRead + Unpin), end: &str) {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        text.push(timeout(WAIT_LIMIT, from.read_u8()).await.unwrap().unwrap());
    }
}

async fn answer((stream, served): &mut (Stream, TcpStream)) {
    let response = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\ndone";
    served.write_all(response).await.unwrap();
    read_through(stream, "done").await;
}

/// Waits for the end of a stream, and returns whether it was clean.
async fn ends_cleanly(mut stream: Stream) -> bool {
    timeout(WAIT_LIMIT, stream.read_to_end(&mut Vec::new())).await.unwrap().is_ok()
}

#[tokio::test]
async fn the_holds_of_a_group_take_turns_until_the_last_one_ends() {
    let world = World::new().await;
    let (first, first_worker) = world.hold("group=g&drain_ms=600000").await.unwrap();
    let (second, second_worker) = world.hold("group=g").await.unwrap();
    for query in ["", "group=other"] {
        assert_eq!(world.hold(query).await.err().unwrap().code, Code::AlreadyExists);
    }
    for query in ["group=", "group=g&drain_ms=600001", "grop=g"] {
        assert_eq!(world.hold(query).await.err().unwrap().code, Code::Usage, "{query}");
    }
    let mut idle = world.call(&first_worker).await;
    let _running = world.call(&second_worker).await;
    let services = world.server.services().await.unwrap().services;
    assert_eq!(services.iter().map(|service| service.streams).collect::<Vec<_>>(), [2]);

    answer(&mut idle).await;
    drop(first);
    assert!(ends_cleanly(idle.0).await);
    until_async("the first hold is gone", || async {
        world.server.services().await.unwrap().services[0].streams == 1
    })
    .await;
    for _ in 0..2 {
        answer(&mut world.call(&second_worker).await).await;
    }
    drop(second);
    until_async("the service is gone", || async { world.open().await.is_err() }).await;
}

#[tokio::test]
async fn a_running_request_outlasts_its_hold_only_for_the_time_to_drain() {
    let world = World::new().await;
    for (query, is_answered) in [("drain_ms=600000", true), ("drain_ms=50", false), ("", false)] {
        let (held, worker) = world.hold(query).await.unwrap();
        let mut running = world.call(&worker).await;
        drop(held);
        until_async("the service is gone", || async { world.open().await.is_err() }).await;
        if is_answered {
            answer(&mut running).await;
        }
        assert_eq!(ends_cleanly(running.0).await, is_answered, "{query}");
    }
}

#[tokio::test]
async fn the_listeners_of_a_group_take_turns() {
    let world = World::new().await;
    let listen = async |query: &str, protocol: &str| {
        let body = format!(r#"{{"service":"api","protocol":"{protocol}"}}"#);
        client(&world.server).stream_events(&format!("/v1/listen?{query}"), Some(body.into())).await
    };
    let listeners = [listen("group=g", "bytes").await, listen("group=g", "bytes").await];
    for (query, protocol) in [("", "bytes"), ("group=g", "sessions")] {
        assert_eq!(listen(query, protocol).await.err().unwrap().code, Code::AlreadyExists);
    }
    let _streams = [world.open().await.unwrap(), world.open().await.unwrap()];
    for mut events in listeners.map(Result::unwrap) {
        for expected in ["ready", "stream"] {
            let event = timeout(WAIT_LIMIT, events.recv()).await.unwrap().unwrap().unwrap();
            assert_eq!(event.event, expected);
        }
    }
}
