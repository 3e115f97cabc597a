//! Tests daemons with a thousand concurrent streams, and with more than they have descriptors for.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;

use homing_testing::{WAIT_LIMIT, skip, until};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::support::{Home, Running, establish_trust, listening, relay};

const STREAMS: usize = 1_000;
const REQUESTS: usize = 2_500;
/// The soft limit that most systems start programs with.
const USUAL_FILES: u64 = 1_024;

/// Raises the test's own file limit to cover both ends of every connection, if possible.
fn many_files() -> bool {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    let wanted = (6 * STREAMS + 2 * REQUESTS) as u64;
    if hard < wanted {
        skip("a thousand streams", &format!("{hard} open files are allowed, {wanted} are needed"));
        return false;
    }
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(wanted), hard).unwrap();
    true
}

fn agent(name: &str, url: &str) -> Home {
    let mut home = Home::new();
    home.open_files = Some(USUAL_FILES);
    home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url]);
    home
}

/// Starts an echo server with one small thread per connection.
fn echo_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The default queue of 128 would overflow, and the kernel would reset connections.
    rustix::net::listen(&listener, STREAMS as i32).unwrap();
    let place = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let echo = move || {
                let mut to = stream.try_clone().unwrap();
                let _ = std::io::copy(&mut stream, &mut to);
            };
            thread::Builder::new().stack_size(64 * 1_024).spawn(echo).unwrap();
        }
    });
    place
}

/// Writes to every connection before reading from any, twice, so that all are open at once.
fn converse(mut open: Vec<TcpStream>) {
    for turn in 0..2 {
        let said = |n: usize| format!("turn {turn} of stream {n}");
        for (n, stream) in open.iter_mut().enumerate() {
            stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
            stream.write_all(said(n).as_bytes()).unwrap();
        }
        for (n, stream) in open.iter_mut().enumerate() {
            let mut heard = vec![0; said(n).len()];
            stream.read_exact(&mut heard).unwrap_or_else(|e| panic!("stream {n}: {e}"));
            assert_eq!(heard, said(n).as_bytes());
        }
    }
}

fn connect_all(to: &str) -> Vec<TcpStream> {
    (0..STREAMS).map(|_| TcpStream::connect(to).unwrap()).collect()
}

/// Reads a number about a home's daemon from the kernel.
fn process_status(home: &Home, field: &str) -> u64 {
    let pid = std::fs::read_to_string(home.path("daemon.pid")).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap();
    let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    value.split_whitespace().next().unwrap().parse().unwrap()
}

/// Forwards a thousand connections to an `expose` service and as many to a `listen` service.
#[test]
fn a_thousand_streams_are_open_at_once() {
    if !many_files() {
        return;
    }
    let (_relay, url) = relay();
    let (a, b) = (agent("agent-a", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    let echo = echo_server().to_string();
    b.json(&["expose", &echo, "--name", "exposed", "--tcp"]);
    let _listener = listening(&b, &["listened", "--to", &echo]);
    let memory_kb = || [&a, &b].map(|home| process_status(home, "RssAnon:"));
    let before = memory_kb();
    for service in ["exposed", "listened"] {
        let target = format!("agent-b:{service}");
        let mut forward = a.command(&["forward", "0", &target, "-o", "name", "--timeout", "60s"]);
        let mut forward = Running(forward.stdout(Stdio::piped()).spawn().unwrap());
        let mut place = String::new();
        BufReader::new(forward.0.stdout.take().unwrap()).read_line(&mut place).unwrap();
        converse(connect_all(place.trim()));
        println!("{service}: {STREAMS} streams answered");
    }
    // The daemons must release their descriptors and their memory afterwards.
    b.until_json(&["status"], |status| status["peers"][0]["streams"] == 0);
    until("the memory is returned", || {
        let after = memory_kb();
        let is_back = before.iter().zip(after).all(|(before, after)| after < before + 15_000);
        is_back.then_some(()).ok_or(format!("{before:?} kB have become {after:?}"))
    });
}

#[test]
fn the_gateway_takes_a_burst_without_a_thread_for_each_connection() {
    if !many_files() {
        return;
    }
    let mut home = Home::new();
    home.start(&["--listen", "127.0.0.1:0"]);
    let gateway = home.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
    let threads = process_status(&home, "Threads:");
    let mut open = connect_all(&gateway);
    for stream in &mut open {
        write!(stream, "GET / HTTP/1.1\r\nHost: {gateway}\r\n\r\n").unwrap();
    }
    for stream in &open {
        let mut status = String::new();
        BufReader::new(stream).read_line(&mut status).unwrap();
        assert!(status.starts_with("HTTP/1.1 4") && !status.contains("403"), "{status}");
    }
    assert!(process_status(&home, "Threads:") < threads + 8);
}

/// Sends `count` requests at once through a gateway to a server with a short listen queue, which
/// answers none before it has read `together`.
fn hold_requests(count: usize, together: usize, host_files: Option<usize>) {
    let (_relay, url) = relay();
    let a = agent("agent-a", &url);
    let b = agent("agent-b", &url);
    establish_trust(&a, &b, "agent-b");
    if let Some(files) = host_files {
        let pid = b.json(&["info"])["pid"].to_string();
        let limit = [&format!("--nofile={files}:{files}"), "--pid", &pid];
        if !Command::new("prlimit").args(limit).status().is_ok_and(|status| status.success()) {
            return skip("running out of descriptors", "`prlimit` is missing");
        }
    }
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::listen(&server, 5).unwrap();
    b.json(&["expose", &server.local_addr().unwrap().to_string(), "--name", "web", "--http"]);
    let (arrived, arrivals) = mpsc::channel();
    thread::spawn(move || {
        let has_request = |stream: &TcpStream| {
            BufReader::new(stream).lines().map_while(Result::ok).any(|line| line.is_empty())
        };
        let mut requests = server.incoming().map(Result::unwrap).filter(has_request);
        let first = requests.by_ref().take(together);
        let held: Vec<_> = first.inspect(|_| arrived.send(()).unwrap()).collect();
        for mut stream in held.into_iter().chain(requests) {
            stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").unwrap();
        }
    });
    let gateway = a.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
    let request = format!("POST /@agent-b/web/ HTTP/1.1\r\nHost: {gateway}\r\n\r\n");
    let send = |_| {
        let mut stream = TcpStream::connect(&gateway).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let open: Vec<_> = (0..count).map(send).collect();
    // One limit for all requests would measure the machine.
    for n in 0..together {
        assert!(arrivals.recv_timeout(WAIT_LIMIT).is_ok(), "only {n} requests have arrived");
    }
    for stream in open {
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let mut status = String::new();
        BufReader::new(stream).read_line(&mut status).unwrap();
        assert!(status.starts_with("HTTP/1.1 204"), "{status}");
    }
}

#[test]
fn thousands_of_requests_are_open_at_once() {
    if many_files() {
        hold_requests(REQUESTS, REQUESTS, None);
    }
}

#[test]
fn requests_wait_for_the_hosts_descriptors() {
    if many_files() {
        hold_requests(400, 50, Some(128));
    }
}

#[test]
fn a_daemon_without_descriptors_says_so_and_recovers() {
    let mut home = Home::new();
    home.start(&["--listen", "127.0.0.1:0"]);
    let info = home.json(&["info"]);
    let limit = ["--nofile=100:100", "--pid", &info["pid"].to_string()];
    if !Command::new("prlimit").args(limit).status().is_ok_and(|status| status.success()) {
        return skip("running out of descriptors", "`prlimit` is missing");
    }
    let gateway = info["gateway"]["listen"].as_str().unwrap();
    let open: Vec<_> = (0..200).map(|_| TcpStream::connect(gateway).unwrap()).collect();
    let is_reported = |status: &serde_json::Value| {
        status["health"].to_string().contains("its limit of 100 open files")
    };
    // There are fewer spare descriptors than this, so they must come back.
    for _ in 0..6 {
        home.until_json(&["status"], is_reported);
    }
    home.until_error(&["events", "--timeout", "1s"], "limit_reached");
    drop(open);
    home.until_json(&["status"], |status| !is_reported(status));
}
