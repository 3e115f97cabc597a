//! Streams whose client, service or peer goes away, and the causes reported for them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use homing_testing::{ReservedPort, WAIT_LIMIT, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::flow::forward::{pair, restart};
use crate::flow::transfers::{Side, with_each_process_server};
use crate::support::{Home, agent, converse_with, establish_trust, listening, relay};

#[test]
fn a_server_process_survives_a_half_close_but_not_its_client() {
    let (a, b, _relay, _) = pair();
    let script =
        r#"cat; sleep 1.5; echo "{\"jsonrpc\":\"2.0\",\"method\":\"$$\"}"; exec sleep 600"#;
    let check = |args: &[&str]| {
        let mut client = Side::command(&a, args);
        client.input = None;
        let line = BufReader::new(&mut client.output).lines().next().unwrap().unwrap();
        let process = Path::new("/proc").join(line.rsplit('"').nth(1).unwrap());
        assert!(process.exists());
        drop(client);
        until("the server exits", || !process.exists());
    };
    with_each_process_server(&b, script, check);
    check(&["mcp", "connect", "agent-b/exposed"]);
    let _listener = listening(&b, &["mcp", "--exec", script]);
    check(&["mcp", "connect", "agent-b"]);
}

#[test]
fn a_listener_that_ends_with_its_daemon_points_to_expose() {
    let mut home = Home::new();
    home.start(&["--listen", "127.0.0.1:0"]);
    let mut listener = converse_with(&mut home.command(&["listen", "docs", "--exec", "cat"]));
    let mut said = BufReader::new(listener.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(said.next().unwrap(), "listening on docs");
    home.json(&["down"]);
    let error = said.collect::<Vec<_>>().join(" ");
    assert_eq!(listener.wait().unwrap().code(), Some(4), "{error}");
    assert!(error.contains("stops or restarts") && error.contains("expose"), "{error}");
}

#[test]
fn refusals_name_their_cause() {
    let (_relay, url) = relay();
    let a = agent("agent-a", &url);
    let mut b = Home::new();
    b.json(&["config", "set", "processes.max_per_peer", "16"]);
    b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
    establish_trust(&a, &b, "agent-b");
    let port = ReservedPort::any();
    let closed = port.address().to_string();
    b.json(&["expose", &closed, "--name", "auto"]);
    b.json(&["expose", &closed, "--name", "raw", "--tcp"]);
    let _plain = listening(&b, &["plain", "--to", &closed]);
    let _resumed = listening(&b, &["resumed", "--to", &closed, "--resume"]);
    let code = |args: &[&str]| {
        a.failure(&[&["connect", "agent-b", "--timeout", "30s"], args].concat())["code"].clone()
    };
    for service in ["auto", "raw", "plain"] {
        assert_eq!(code(&[service]), "target_down", "{service}");
        let response = request(&a, "GET", service);
        assert!(response.contains("\"target_down\""), "{service}: {response}");
    }
    assert_eq!(code(&["resumed", "--resume"]), "target_down");

    expose_echo(&b);
    let _clients: Vec<_> = (0..16).map(|_| echo_client(&a)).collect();
    assert_eq!(code(&["echo"]), "limit_reached");
}

#[test]
fn an_untrusted_certificate_is_not_reported_as_a_server_that_is_down() {
    let (a, b, _relay, relay_url) = pair();
    // The relay is a local HTTPS server with a self-signed certificate.
    b.json(&["expose", relay_url.split(['#', '?']).next().unwrap(), "--name", "tls"]);
    let response = request(&a, "GET", "tls");
    assert!(response.contains("target_tls") && response.contains("certificate"), "{response}");
}

#[test]
fn a_missing_service_is_reported_with_those_the_peer_may_see() {
    let (a, b, _relay, _) = pair();
    let grant = ["web", "once", "hidden", "typo"].map(|name| ["--allow", name]).concat();
    b.json(&[&["approve", "agent-a"], &grant[..]].concat());
    let shown = b.run(&["expose", "9", "--name", "web"]).stdout;
    assert!(shown.contains("homing url agent-b/web") && shown.contains("/@agent-b/web/"));
    b.json(&["expose", "9", "--name", "hidden", "--unlisted"]);
    b.json(&["expose", "9", "--name", "forbidden"]);
    let _once = listening(&b, &["once"]);
    for service in ["web", "once", "hidden"] {
        assert_eq!(a.run(&["url", "agent-b", service]).stderr, "");
    }
    let available = "available services: once, web";
    // An error goes without the list if the peer is slow to send it.
    until("connect lists them", || a.failure(&["connect", "agent-b", "typo"])["why"] == available);
    until("the gateway lists them", || request(&a, "GET", "typo").contains(available));
    for service in ["typo", "forbidden"] {
        until("url lists them", || a.run(&["url", "agent-b", service]).stderr.contains(available));
    }
}

#[test]
fn retry_never_reports_an_interrupted_transfer_as_complete() {
    let (a, mut b, _relay, url) = pair();
    let script = "echo; cat; echo; sleep 20";
    assert_eq!(b.run(&["expose", "--name", "slow", "--", "sh", "-c", script]).code, 0);
    assert_eq!(b.run(&["expose", "--name", "live", "--", "sh", "-c", "echo; cat"]).code, 0);
    let [mut ended, mut live] =
        ["slow", "live"].map(|name| Side::command(&a, &["connect", "agent-b", name, "--retry"]));
    ended.write(b"x").unwrap();
    ended.input = None;
    ended.output.read_exact(&mut [0; 3]).unwrap();
    b.json(&["expose", "rm", "slow"]);
    assert_eq!(ended.exit_code(), Some(7));

    live.output.read_exact(&mut [0]).unwrap();
    restart(&mut b, "agent-b", &url);
    live.output.read_exact(&mut [0]).unwrap();
    echo(&mut live);
    live.input = None;
    assert_eq!(live.exit_code(), Some(7));
}

#[test]
fn a_proxy_command_delivers_its_last_bytes_after_a_hangup() {
    let (a, b, _relay, _) = pair();
    expose_echo(&b);
    let mut client = echo_client(&a);
    let pid = client.process.as_ref().unwrap().0.id();
    kill(Pid::from_raw(pid as i32), Signal::SIGHUP).unwrap();
    echo(&mut client);
    client.input = None;
    assert_eq!(client.exit_code(), Some(0));
}

#[test]
fn streams_in_both_directions_outlast_a_long_pause_in_which_new_calls_fail() {
    let (a, b, _relay, _) = pair();
    expose_echo(&a);
    expose_echo(&b);
    let mut outgoing = echo_client(&a);
    let mut incoming = Side::command(&b, &["connect", "agent-a", "echo", "--timeout", "30s"]);
    echo(&mut incoming);
    signal(&b, Signal::SIGSTOP);
    outgoing.write(b"y").unwrap();
    let new_call = a.run(&["connect", "agent-b", "echo", "--timeout", "6s"]);
    // Every path times out meanwhile, and the relay drops the peer.
    sleep(Duration::from_secs(35));
    signal(&b, Signal::SIGCONT);
    assert_ne!(new_call.code, 0);
    outgoing.output.read_exact(&mut [0]).unwrap();
    echo(&mut outgoing);
    echo(&mut incoming);
    echo_client(&a);
}

pub(crate) fn signal(home: &Home, signal: Signal) {
    let daemon = std::fs::read_to_string(home.path("daemon.pid")).unwrap();
    kill(Pid::from_raw(daemon.trim().parse().unwrap()), signal).unwrap();
}

pub(crate) fn expose_echo(home: &Home) {
    assert_eq!(home.run(&["expose", "--name", "echo", "--", "cat"]).code, 0);
}

pub(crate) fn echo_client(home: &Home) -> Side {
    let mut client = Side::command(home, &["connect", "agent-b", "echo", "--timeout", "30s"]);
    echo(&mut client);
    client
}

pub(crate) fn echo(client: &mut Side) {
    client.write(b"x").unwrap();
    client.output.read_exact(&mut [0]).unwrap();
}

fn request(home: &Home, method: &str, service: &str) -> String {
    request_to(home, method, "agent-b", service)
}

/// Sends one request through the gateway and returns the whole response.
pub(crate) fn request_to(home: &Home, method: &str, peer: &str, service: &str) -> String {
    let info = home.json(&["info"]);
    let gateway = info["gateway"]["listen"].as_str().unwrap();
    let mut socket = TcpStream::connect(gateway).unwrap();
    socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let headers = format!("Host: {gateway}\r\nConnection: close\r\n\r\n");
    write!(socket, "{method} /@{peer}/{service}/ HTTP/1.1\r\n{headers}").unwrap();
    std::io::read_to_string(socket).unwrap()
}

mod timed {
    use super::*;

    #[test]
    fn the_first_gateway_request_after_a_peer_restart_succeeds() {
        let (a, mut b, _relay, url) = pair();
        std::fs::create_dir(b.path("site")).unwrap();
        b.json(&["expose", b.path("site").to_str().unwrap()]);
        // The peer returns both before and after its link has timed out.
        for seconds_down in [0, 3] {
            // The 405 comes from the peer's file server.
            for (method, status) in [("GET", "HTTP/1.1 200"), ("POST", "HTTP/1.1 405")] {
                assert!(request(&a, method, "site").starts_with(status));
                b.kill();
                sleep(Duration::from_secs(seconds_down));
                restart(&mut b, "agent-b", &url);
                let started = Instant::now();
                let response = request(&a, method, "site");
                assert!(response.starts_with(status), "{method}, {seconds_down} s: {response}");
                assert!(started.elapsed() < Duration::from_secs(8));
            }
        }
    }

    #[test]
    fn a_stream_survives_a_ten_second_outage_but_not_a_dead_peer() {
        let (a, mut b, _relay, _) = pair();
        expose_echo(&b);
        let mut client = echo_client(&a);
        signal(&b, Signal::SIGSTOP);
        sleep(Duration::from_secs(10));
        signal(&b, Signal::SIGCONT);
        echo(&mut client);
        b.kill();
        let killed = Instant::now();
        assert_eq!(client.exit_code(), Some(7));
        assert!(killed.elapsed() < Duration::from_secs(25), "it was taken for an outage");
    }
}
