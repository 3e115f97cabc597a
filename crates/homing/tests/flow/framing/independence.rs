//! Requests to one service do not hold each other up.

use std::io::{BufReader, Read, Write};
use std::sync::mpsc::{Receiver, channel};

use homing_testing::WAIT_LIMIT;

use super::World;
use super::wire::{self, Message, Socket};

const BURST: usize = 40;

#[test]
fn a_burst_is_cancelled_drained_and_recorded_by_the_request() {
    let stage = Stage::new();
    let [caller, host, _] = &stage.world.homes;
    let mut calls: Vec<_> = (0..BURST).map(|_| stage.begin("/job")).collect();
    assert!(stage.streams() >= BURST as u64);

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

/// Two agents with a kept stream to a server whose responses the test writes.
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
        let (arrived, arrivals) = channel();
        let world = World::exposing(&wire::server(move |socket| {
            Message::read_head(socket)?.read_body(socket)?;
            socket.get_ref().set_read_timeout(Some(WAIT_LIMIT))?;
            arrived.send(BufReader::new(socket.get_ref().try_clone()?)).ok();
            Ok(())
        }));
        let stage = Self { world, arrivals };
        for path in ["/first", "/second"] {
            stage.begin(path).finish();
        }
        stage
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
        let answer = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok";
        wire::write(&mut self.server, answer).unwrap();
        let mut response = Message::read_head(&mut self.client).unwrap();
        response.read_body(&mut self.client).unwrap();
        assert_eq!(response.body, b"ok");
    }
}
