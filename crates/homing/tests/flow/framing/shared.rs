//! HTTP/1 requests that share one stream between two daemons.

use std::io::{BufReader, Read, Write};
use std::sync::mpsc::{Receiver, channel};

use homing_testing::{WAIT_LIMIT, until};

use super::World;
use super::wire::{self, Message, Socket};

const BURST: usize = 40;

#[test]
fn a_burst_shares_a_stream_but_is_cancelled_drained_and_recorded_by_the_request() {
    let stage = Stage::new();
    let [caller, host, _] = &stage.world.homes;
    let mut calls: Vec<_> = (0..BURST).map(|_| stage.begin("/job")).collect();
    // On a busy machine, a late acknowledgement sends a request to a stream of its own.
    assert!(stage.streams() < BURST as u64 / 2);

    for Call { client, mut server } in calls.split_off(BURST / 2) {
        drop(client);
        assert_eq!(server.read(&mut [0]).unwrap(), 0, "the server learns that its client has left");
    }
    let last = calls.pop().unwrap();
    for call in calls {
        call.finish();
    }
    for home in [caller, host] {
        home.until_json(&["calls", "--service", "web", "--limit", "100"], |list| {
            let jobs = list["calls"].as_array().unwrap().iter().filter(|it| it["path"] == "/job");
            let (served, cancelled): (Vec<_>, Vec<_>) = jobs.partition(|it| it["status"] == 200);
            served.len() == BURST / 2 - 1 && cancelled.len() == BURST / 2
        });
    }
    std::thread::scope(|scope| {
        scope.spawn(|| host.json(&["down"]));
        host.until_json(&["status"], |status| status["health"].to_string().contains("stopping"));
        last.finish();
    });
}

#[test]
fn a_stalled_download_holds_up_neither_running_nor_new_requests() {
    const BYTES: usize = 24 << 20;
    let stage = Stage::new();
    let running = stage.begin("/running");
    let Call { mut client, mut server } = stage.begin("/large");
    let writer = std::thread::spawn(move || {
        wire::write(&mut server, &format!("HTTP/1.1 200 OK\r\nContent-Length: {BYTES}\r\n\r\n"))?;
        server.get_mut().write_all(&vec![0; BYTES])
    });
    let mut response = Message::read_head(&mut client).unwrap();
    stage.begin("/new").finish();
    assert!(stage.streams() > 1);
    running.finish();
    response.read_body(&mut client).unwrap();
    writer.join().unwrap().unwrap();
}

#[test]
fn beyond_a_peers_shared_streams_requests_run_once_on_their_own() {
    let stage = Stage::unused();
    let upgrade = || {
        let request = "OPTIONS * HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: homing-shared\r\n\r\n";
        let mut socket = stage.world.forward().send(request);
        let response = Message::read_head(&mut socket).unwrap();
        (response.status() == "101").then_some(socket)
    };
    let mut held: Vec<_> = (0..8).map(|_| upgrade().unwrap()).collect();
    assert!(upgrade().is_none());

    // The gateway tries to upgrade both new streams and kept ones.
    for _ in 0..2 {
        for call in ["/a", "/b", "/c"].map(|path| stage.begin(path)) {
            call.finish();
        }
    }
    assert!(stage.arrivals.try_recv().is_err());

    drop(held.pop());
    until("a closed stream makes room", || upgrade().is_some());
}

/// Two agents with a shared stream to a server whose responses the test writes.
struct Stage {
    world: World,
    arrivals: Receiver<Socket>,
}

/// Both ends of a request that has reached the server.
struct Call {
    client: Socket,
    server: Socket,
}

impl Stage {
    fn new() -> Self {
        let stage = Self::unused();
        for path in ["/first", "/second"] {
            stage.begin(path).finish();
        }
        stage
    }

    /// Starts the agents and the server, but opens no stream.
    fn unused() -> Self {
        let (arrived, arrivals) = channel();
        let world = World::exposing(&wire::server(move |socket| {
            Message::read_head(socket)?.read_body(socket)?;
            socket.get_ref().set_read_timeout(Some(WAIT_LIMIT))?;
            arrived.send(BufReader::new(socket.get_ref().try_clone()?)).ok();
            Ok(())
        }));
        Self { world, arrivals }
    }

    fn begin(&self, path: &str) -> Call {
        let request = format!("POST {path} HTTP/1.1\r\nContent-Length: 2\r\n\r\n{{}}");
        let client = self.world.routes[1].send(&request);
        Call { client, server: self.arrivals.recv_timeout(WAIT_LIMIT).unwrap() }
    }

    fn streams(&self) -> u64 {
        let [_, host, _] = &self.world.homes;
        host.json(&["expose", "list"])["services"][0]["streams"].as_u64().unwrap()
    }
}

impl Call {
    fn finish(mut self) {
        let response = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok";
        wire::write(&mut self.server, response).unwrap();
        let mut response = Message::read_head(&mut self.client).unwrap();
        response.read_body(&mut self.client).unwrap();
        assert_eq!(response.body, b"ok");
    }
}
