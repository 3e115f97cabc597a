//! Opens a thousand concurrent streams between two daemons started with the usual open-file limit.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::thread;

use homing_testing::{WAIT_LIMIT, skip};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::support::{Home, Running, establish_trust, listening, relay};

const STREAMS: usize = 1_000;
/// The soft limit that most systems start programs with.
const USUAL_FILES: u64 = 1_024;

/// Raises the test's own file limit to cover both ends of every connection, if possible.
fn many_files() -> bool {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    let wanted = 4 * STREAMS as u64;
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
fn converse(to: SocketAddr) {
    let mut open: Vec<TcpStream> = (0..STREAMS).map(|_| TcpStream::connect(to).unwrap()).collect();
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
    for service in ["exposed", "listened"] {
        let target = format!("agent-b:{service}");
        let mut forward = a.command(&["forward", "0", &target, "-o", "name", "--timeout", "60s"]);
        let mut forward = Running(forward.stdout(Stdio::piped()).spawn().unwrap());
        let mut place = String::new();
        BufReader::new(forward.0.stdout.take().unwrap()).read_line(&mut place).unwrap();
        converse(place.trim().parse().unwrap());
        println!("{service}: {STREAMS} streams answered");
    }
    // The daemons must release their descriptors afterwards.
    b.until_json(&["status"], |status| status["peers"][0]["streams"] == 0);
}
