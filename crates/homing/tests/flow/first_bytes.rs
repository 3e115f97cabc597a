//! Bytes that go with a stream's header: they arrive once, and only where they are allowed.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use homing_testing::web::{Client, Server};
use homing_testing::{WAIT_LIMIT, logs, until};

use super::forward::{forward, noise, restart};
use crate::support::{Home, Running, agent, establish_trust, relay};

const BANNER: &[u8] = b"ready\n";

/// A forward to a server that sends a banner, reads its whole input and sends that back.
struct Tunnel {
    place: String,
    /// The address of the server.
    address: String,
    /// The input of each connection to the server, unless it was empty.
    inputs: Arc<Mutex<Vec<Vec<u8>>>>,
    _forward: Running,
    caller: Home,
    host: Home,
    relay: (Home, String),
}

impl Tunnel {
    fn start() -> Self {
        let relay = relay();
        let mut caller = Home::new();
        caller.variables.push((logs::LEVEL_VARIABLE, "debug".into()));
        restart(&mut caller, "caller", &relay.1);
        let host = agent("host", &relay.1);
        establish_trust(&caller, &host, "host");
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        host.json(&["expose", &address, "--tcp", "--name", "echo"]);
        let inputs = Arc::<Mutex<Vec<_>>>::default();
        let seen = inputs.clone();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut input = Vec::new();
                let _ = stream.write_all(BANNER);
                let _ = stream.read_to_end(&mut input);
                seen.lock().unwrap().extend((!input.is_empty()).then(|| input.clone()));
                let _ = stream.write_all(&input);
            }
        });
        let (_forward, place) = forward(&caller, &["0", "host:echo", "--timeout", "60s"]);
        Self { place, address, inputs, _forward, caller, host, relay }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.place).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        stream
    }

    fn send(&self, input: &[u8]) -> TcpStream {
        let mut stream = self.connect();
        // The reader learns of a failure too.
        let _ = stream.write_all(input);
        let _ = stream.shutdown(Shutdown::Write);
        stream
    }

    fn echo(&self, input: &[u8]) {
        assert!(is_echoed(self.send(input), input).unwrap());
    }

    /// Repeats `call` until its bytes have gone with a header. On a slow machine, a promise can
    /// run out between two calls.
    fn until_early(&self, mut call: impl FnMut()) {
        let count = || {
            let log = std::fs::read_to_string(self.caller.path("run.log")).unwrap();
            log.matches("bytes went with the header").count()
        };
        let before = count();
        until("bytes go with a header", || {
            self.echo(b"");
            call();
            count() > before
        });
    }

    fn arrivals(&self, input: &[u8]) -> usize {
        self.inputs.lock().unwrap().iter().filter(|seen| *seen == input).count()
    }
}

fn is_echoed(mut stream: TcpStream, input: &[u8]) -> io::Result<bool> {
    let mut output = Vec::new();
    stream.read_to_end(&mut output)?;
    Ok(output == [BANNER, input].concat())
}

#[test]
fn a_connection_goes_on_where_its_first_bytes_end() {
    let tunnel = Tunnel::start();
    let mut sent = 0;
    // These end before, at and after the limit. The last one moves to a lane.
    for input in [1, 16_384, 16_385, 3_000_000].map(noise) {
        tunnel.until_early(|| {
            tunnel.echo(&input);
            sent += input.len();
        });
    }
    tunnel
        .caller
        .until_json(&["status", "host"], |status| status["peers"][0]["sent_bytes"] == sent);
    // A client that waits for the banner gets it.
    tunnel.connect().read_exact(&mut [0; BANNER.len()]).unwrap();
}

#[test]
fn bytes_that_the_hosts_rules_deny_do_not_reach_the_target() {
    let mut tunnel = Tunnel::start();
    tunnel.host.json(&["expose", &tunnel.address, "--tcp", "--name", "mcp"]);
    let (_guarded, place) = forward(&tunnel.caller, &["0", "host:mcp"]);
    let open = std::mem::replace(&mut tunnel.place, place);
    tunnel.until_early(|| tunnel.echo(b"allowed"));
    let guarded = std::mem::replace(&mut tunnel.place, open);

    // A rule for tools forbids raw bytes, which only the host can tell.
    let rule = ["--allow", "echo", "--service", "mcp", "--tool", "search"];
    tunnel.host.json(&[&["approve", "caller"], &rule[..]].concat());
    for _ in 0..5 {
        // The other service renews the host's promise, and then shows that it has lasted.
        tunnel.until_early(|| {
            let mut stream = TcpStream::connect(&guarded).unwrap();
            stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
            let _ = stream.write_all(b"denied");
            let _ = stream.shutdown(Shutdown::Write);
            assert!(!is_echoed(stream, b"denied").unwrap_or(false));
            tunnel.echo(b"after");
        });
    }
    // The server takes one connection at a time, so it has seen all before the last echo.
    assert_eq!(tunnel.arrivals(b"denied"), 0);
}

#[test]
fn no_connection_fails_or_arrives_twice_while_its_host_restarts() {
    let tunnel = Tunnel::start();
    tunnel.until_early(|| tunnel.echo(b"before"));
    let mut sent = 0_u32;
    thread::scope(|scope| {
        let restart = scope.spawn(|| tunnel.host.json(&["restart"]));
        while !restart.is_finished() {
            tunnel.echo(&sent.to_be_bytes());
            sent += 1;
        }
    });
    assert!((0..sent).all(|number| tunnel.arrivals(&number.to_be_bytes()) == 1));
}

#[test]
fn unanswered_bytes_do_not_go_to_a_successor_but_later_ones_do() {
    let mut tunnel = Tunnel::start();
    until("bytes go to a host that has died", || {
        tunnel.until_early(|| tunnel.echo(b"before"));
        tunnel.inputs.lock().unwrap().clear();
        tunnel.host.kill();
        let doubtful = tunnel.send(b"doubtful");
        tunnel.caller.until_error(&["ping", "host"], "peer_offline");
        let later = tunnel.send(b"later");
        restart(&mut tunnel.host, "host", &tunnel.relay.1);
        assert!(is_echoed(later, b"later").unwrap());
        is_echoed(doubtful, b"doubtful").is_err()
    });
    assert_eq!(tunnel.arrivals(b"doubtful"), 0);
}

#[test]
fn a_request_goes_with_the_header_of_the_gateways_new_stream() {
    let tunnel = Tunnel::start();
    let gateway = tunnel.caller.json(&["info"])["gateway"]["listen"].take();
    let mut client = Client::of_gateway(gateway.as_str().unwrap().parse().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::start("web", listener);
    let mut sent = Vec::new();
    for (mode, padding) in [("--http", 0), ("--tcp", 0), ("--http", 100_000)] {
        tunnel.until_early(|| {
            // Each service needs a new stream.
            let name = format!("web-{}", sent.len());
            tunnel.host.json(&["expose", &address, mode, "--name", &name]);
            tunnel.echo(b"");
            let body = format!("{name}{}", "x".repeat(padding));
            client.post(&format!("/@host/{name}/work"), &body).unwrap();
            sent.push(body);
        });
    }
    tunnel.echo(b"");
    let refused = client.post("/@host/missing/work", "refused").unwrap_err();
    assert!(refused.contains("no_such_service"), "{refused}");
    assert!(server.processed() == sent);
}
