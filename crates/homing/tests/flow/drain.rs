//! Stops, restarts and replaces an agent while a request is running on it.

mod work;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use homing_testing::{WAIT_LIMIT, until};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::Value;

use crate::support::{Home, Running, agent, establish_trust, relay};

/// A caller, and a host that exposes a port on which the test itself answers.
struct World {
    caller: Home,
    host: Home,
    target: TcpListener,
    relay_url: String,
    _relay: Home,
}

/// A POST that has reached the target and waits for its response.
struct Request {
    client: TcpStream,
    server: TcpStream,
}

impl World {
    fn new() -> Self {
        let (relay, relay_url) = relay();
        let (caller, mut host) = (agent("caller", &relay_url), Home::new());
        // No test depends on the speed of the machine for finishing within the grace period.
        host.variables.push(("HOMING_DRAIN_GRACE", "10m".into()));
        host.start(&["--hostname", "host", "--listen", "127.0.0.1:0", "--relay", &relay_url]);
        establish_trust(&caller, &host, "host");
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        target.set_nonblocking(true).unwrap();
        let address = target.local_addr().unwrap().to_string();
        host.json(&["expose", &address, "--name", "web", "--http"]);
        Self { caller, host, target, relay_url, _relay: relay }
    }

    /// Sends a request through the caller's gateway, and waits until it has reached the target.
    fn request(&self, method: &str) -> Request {
        let gateway = self.caller.json(&["info"])["gateway"]["listen"].as_str().unwrap().to_owned();
        let head = format!("Host: {gateway}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        until("the gateway passes the request on", || {
            let mut client = TcpStream::connect(&gateway).unwrap();
            client
                .write_all(format!("{method} /@host/web/ HTTP/1.1\r\n{head}").as_bytes())
                .unwrap();
            client.set_nonblocking(true).unwrap();
            let server =
                until("the request reaches the target or fails", || match self.accept() {
                    Some(server) => Some(Some(server)),
                    None => client.peek(&mut [0]).is_ok().then_some(None),
                })?;
            client.set_nonblocking(false).unwrap();
            client.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
            Some(Request { client, server })
        })
    }

    /// Takes a connection with a request. Those that only check the port send nothing.
    fn accept(&self) -> Option<TcpStream> {
        let (server, _) = self.target.accept().ok()?;
        server.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let lines = BufReader::new(&server).lines().map_while(Result::ok);
        let has_head = lines.take_while(|line| !line.is_empty()).count() > 0;
        has_head.then_some(server)
    }

    fn signal_host(&self, signal: Signal) {
        let pid = self.host.json(&["info"])["pid"].as_i64().unwrap();
        kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
    }
}

impl Request {
    /// Answers the request, and checks that all of the answer arrives.
    fn finish(self) {
        let Self { mut client, mut server } = self;
        let body = "x".repeat(1_000_000);
        let head =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
        let response = format!("{head}\r\n\r\n{body}");
        let writer = std::thread::spawn(move || server.write_all(response.as_bytes()));
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        let (head, rest) = received.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200") && rest == body, "{head}, {} bytes", rest.len());
        writer.join().unwrap().unwrap();
    }
}

/// Starts a command with `--json` in the background.
fn begin(home: &Home, args: &[&str]) -> Running {
    Running(home.command(&[args, &["--json"]].concat()).stdout(Stdio::piped()).spawn().unwrap())
}

/// Waits for a command from [`begin`], which must succeed, and returns its output.
fn result_of(mut command: Running) -> Value {
    let mut output = String::new();
    command.0.stdout.take().unwrap().read_to_string(&mut output).unwrap();
    assert!(command.0.wait().unwrap().success(), "{output}");
    serde_json::from_str(&output).unwrap()
}

fn shows(status: &Value, code: &str) -> bool {
    status["health"].as_array().unwrap().iter().any(|item| item["code"] == code)
}

fn until_shown(home: &Home, code: &str) {
    home.until_json(&["status"], |status| shows(status, code));
}

fn until_gone(home: &Home) {
    home.until_error(&["info"], "daemon_not_running");
}

#[test]
fn a_running_request_survives_a_drain_a_restart_and_down() {
    let world = World::new();
    let (host, request) = (&world.host, world.request("POST"));
    let impatient = host.json(&["drain", "--grace", "0"]);
    assert_eq!((&impatient["draining"], &impatient["running"]), (&true.into(), &1.into()));
    assert!(shows(&host.json(&["status"]), "draining"));
    assert_ne!(world.caller.run(&["connect", "host", "web", "--timeout", "1s"]).code, 0);
    let patient = begin(host, &["drain"]);
    request.finish();
    assert_eq!(result_of(patient)["running"], 0);
    assert_eq!(host.json(&["drain", "--cancel"])["draining"], false);
    assert!(!shows(&host.json(&["status"]), "draining"));

    let (request, restart) = (world.request("POST"), begin(host, &["restart"]));
    until_shown(host, "stopping");
    assert_eq!(host.failure(&["drain", "--cancel"])["code"], "usage");
    request.finish();
    assert_eq!(result_of(restart)["running"], true);

    let (request, down) = (world.request("POST"), begin(host, &["down"]));
    until_shown(host, "stopping");
    request.finish();
    assert_eq!(result_of(down)["cut"], 0);
}

#[test]
fn a_restart_outlives_its_command_and_only_down_cancels_it() {
    let world = World::new();
    let host = &world.host;
    let abandon_restart = || {
        let request = world.request("POST");
        let mut restart = Running(host.command(&["restart"]).process_group(0).spawn().unwrap());
        until_shown(host, "stopping");
        killpg(Pid::from_raw(restart.0.id().try_into().unwrap()), Signal::SIGKILL).unwrap();
        restart.0.wait().unwrap();
        request
    };
    let expect_restart = || {
        let old = host.json(&["info"])["instance"].take();
        let request = abandon_restart();
        let config = std::fs::read(host.path("config.toml")).unwrap_or_default();
        std::fs::write(host.path("config.toml"), "damaged after the checks").unwrap();
        request.finish();
        until("a new instance runs", || host.until_ok(&["info"])["instance"] != old);
        std::fs::write(host.path("config.toml"), config).unwrap();
    };
    // The first daemon runs in the foreground, and the second in the background.
    expect_restart();
    host.json(&["down"]);
    host.json(&[
        "up",
        "--hostname",
        "host",
        "--listen",
        "127.0.0.1:0",
        "--relay",
        &world.relay_url,
    ]);
    expect_restart();

    let request = world.request("POST");
    let restart = begin(host, &["restart"]);
    until_shown(host, "stopping");
    world.signal_host(Signal::SIGKILL);
    assert_eq!(result_of(restart)["running"], true, "a daemon that dies is replaced too");
    drop(request);

    let _request = abandon_restart();
    let replacement = std::fs::File::open(host.path("restart.lock")).unwrap();
    host.json(&["down", "--grace", "0"]);
    replacement.lock().unwrap();
    assert_eq!(host.failure(&["info"])["code"], "daemon_not_running");
}

#[test]
fn a_signal_waits_for_a_running_request_but_not_for_an_idle_event_stream() {
    let world = World::new();
    let mut feed = world.request("GET");
    feed.server.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n").unwrap();
    feed.client.read_exact(&mut [0; 12]).unwrap();
    let request = world.request("POST");
    world.signal_host(Signal::SIGTERM);
    until_shown(&world.host, "stopping");
    request.finish();
    until_gone(&world.host);
}

#[test]
fn a_second_signal_ends_the_wait() {
    let world = World::new();
    let _request = world.request("POST");
    world.signal_host(Signal::SIGTERM);
    until_shown(&world.host, "stopping");
    world.signal_host(Signal::SIGINT);
    until_gone(&world.host);
}

#[test]
fn a_request_that_outlasts_the_grace_period_is_cut_and_counted() {
    let world = World::new();
    let _request = world.request("POST");
    let stopped = world.host.run(&["down", "--grace", "200ms", "--output", "table"]);
    let expected = "daemon stopped; 1 running request was cut\n  request from caller to web\n";
    assert_eq!(stopped.stdout, expected, "{stopped:?}");
}

#[test]
fn a_superseded_instance_finishes_its_request_and_serves_again_when_it_resumes() {
    let world = World::new();
    let (request, mut next) = (world.request("POST"), world.host.with_same_key());
    let place = ["--listen", "127.0.0.1:0", "--relay", world.relay_url.as_str()];
    next.start(&[&["--hostname", "host", "--takeover"], place.as_slice()].concat());
    until_shown(&world.host, "identity_in_use");
    let instance = next.json(&["info"])["instance"].clone();
    world
        .caller
        .until_json(&["status", "host"], |status| status["peers"][0]["instance"] == instance);
    assert_eq!(world.host.json(&["drain", "--cancel"])["draining"], true);
    request.finish();
    // The standby hears from its successor in every round, and so does not resume.
    let hellos = |direction: &str| -> u64 {
        let metrics = world.host.run(&["metrics"]).stdout;
        let name = format!("homing_messages_{direction}_total{{kind=\"hello\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
    };
    let (sent, received) = (hellos("sent"), hellos("received"));
    until("two more rounds", || hellos("received") >= received + 2);
    assert_eq!(hellos("sent"), sent);
    next.json(&["down"]);
    world.host.until_json(&["drain", "--cancel"], |status| status["draining"] == false);
}

#[test]
fn a_busy_stdio_session_moves_to_the_successor_between_two_requests() {
    let world = World::new();
    let answer_as = |name: &str| format!(r#"s/"method":"[^"]*"/"result":"{name}"/"#);
    assert_eq!(world.host.run(&["mcp", "expose", "--", "sed", "-u", &answer_as("old")]).code, 0);
    let mut command = world.caller.command(&["mcp", "connect", "host", "--retry"]);
    let mut bridge = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(bridge.0.stdout.take().unwrap()).lines();
    let mut id = 0;
    let mut ask = |method: &str| {
        id += 1;
        let request = format!(r#"{{"jsonrpc":"2.0","id":{id},"method":"{method}"}}"#);
        writeln!(bridge.0.stdin.as_mut().unwrap(), "{request}").unwrap();
        let response: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        response["result"].as_str().unwrap_or_else(|| panic!("{response}")).to_owned()
    };
    assert_eq!(ask("initialize"), "old");
    let (mut next, service) =
        (world.host.with_same_key(), format!("mcp=-- sed -u '{}'", answer_as("new")));
    let place = ["--listen", "127.0.0.1:0", "--relay", world.relay_url.as_str()];
    next.start(&[&["--hostname", "host", "--takeover", "--expose", &service], &place[..]].concat());
    until("the successor answers", || ask("tools/list") == "new");
}

#[test]
fn a_stop_waits_for_a_call_that_a_local_program_makes_through_the_gateway() {
    let world = World::new();
    let (request, down) =
        (world.request("POST"), begin(&world.caller, &["down", "--grace", "10m"]));
    until_shown(&world.caller, "stopping");
    request.finish();
    assert_eq!(result_of(down)["cut"], 0);
}
