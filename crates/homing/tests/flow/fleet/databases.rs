//! What a long-lived server needs: a saved forward, a timeout, a health path, and a true record.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;

use homing_testing::ReservedPort;
use homing_testing::web::Server;
use homing_testing::{WAIT_LIMIT, until};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{
    Fleet, echoes, expose_echo, invite, member, open, posts, set_policy, text, wait_until_closed,
};
use crate::support::{Home, agent};

fn with_host() -> (Fleet, Home) {
    let fleet = Fleet::new();
    let host = member("db", &invite(&fleet.admin, &["--tag", "db"]));
    (fleet, host)
}

fn echoing_connection(port: &ReservedPort) -> TcpStream {
    until("the forward leads to the server", || {
        let mut stream = TcpStream::connect(port.address())?;
        stream.set_read_timeout(Some(WAIT_LIMIT))?;
        stream.write_all(b"x")?;
        stream.read_exact(&mut [0]).map(|()| stream)
    })
}

#[test]
fn a_saved_forward_outlasts_a_crash_and_ends_with_its_removal() {
    let (mut fleet, host) = with_host();
    expose_echo(&host, &["postgres"]);
    let port = ReservedPort::any();
    let local = port.address().to_string();
    fleet.admin.json(&["forward", &local, "db/postgres", "--save"]);
    echoing_connection(&port);

    // Another program has the port when the daemon comes back.
    fleet.admin.kill();
    let other = TcpListener::bind(port.address()).unwrap();
    fleet.admin.start(&["--hostname", "laptop", "--listen", "127.0.0.1:0", "--relay", &fleet.url]);
    super::until_health(&fleet.admin, "forward_failed");
    drop(other);
    let mut connection = echoing_connection(&port);

    let removed = fleet.admin.json(&["forward", "rm", &local]);
    assert!(text(&removed["plan"]["cuts"][0]).contains("to postgres at db"), "{removed}");
    assert!(connection.read(&mut [0]).is_err() && TcpStream::connect(port.address()).is_err());
    assert_eq!(fleet.admin.failure(&["forward", "rm", &local])["code"], "not_found");
}

#[test]
fn a_stream_with_a_timeout_outlasts_idleness_but_not_a_silent_host() {
    let (fleet, host) = with_host();
    expose_echo(&host, &["patient", "hasty"]);
    let target = host.json(&["expose", "list"])["services"][0]["target"].take();
    let address = format!("127.0.0.1:{}", target["port"]);
    host.json(&["expose", &address, "--name", "hasty", "--peer-timeout", "3s", "--replace"]);
    let [patient, hasty] =
        ["patient", "hasty"].map(|name| until("it opens", || open(&fleet.admin, "db", name)));

    std::thread::sleep(Duration::from_secs(5));
    assert!(echoes(&hasty));

    host.signal(Signal::SIGSTOP).unwrap();
    wait_until_closed(&hasty);
    host.signal(Signal::SIGCONT).unwrap();
    assert!(echoes(&patient));
}

#[test]
fn every_member_sees_a_failing_health_path_and_can_wait_for_it() {
    let (fleet, host) = with_host();
    let (listener, status) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(AtomicU16::new(503)));
    let url = format!("http://{}/app", listener.local_addr().unwrap());
    let current = status.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let is_check = head.first().is_some_and(|line| line.starts_with("GET /healthz "));
            let status = if is_check { current.load(Relaxed) } else { 404 };
            let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
        }
    });
    let until_seen = |health: &str| {
        let is_seen = |all: &Value| all["services"][0]["replicas"][0]["health"] == health;
        fleet.admin.until_json(&["services"], is_seen);
    };

    let exposed = host.json(&["expose", &url, "--name", "web", "--health-path", "/healthz"]);
    assert!(text(&exposed["service"]["error"]["message"]).contains("503"), "{exposed}");
    until_seen("target_down");
    let waits = [(&fleet.admin, "db/web"), (&fleet.admin, "tag:db/web"), (&host, "web")];
    for (home, service) in waits {
        assert_eq!(
            home.failure(&["wait", "service", service, "--timeout", "1s"])["code"],
            "timeout"
        );
    }

    status.store(200, Relaxed);
    for (home, service) in waits {
        home.json(&["wait", "service", service]);
    }
    until_seen("ready");
    status.store(500, Relaxed);
    until_seen("target_down");
}

#[test]
fn a_call_by_name_waits_for_a_server_that_is_redeployed() {
    let (fleet, host) = with_host();
    let port = ReservedPort::any();
    let start = |name| Server::start(name, TcpListener::bind(port.address()).unwrap());
    let mut old = start("old");
    host.json(&["expose", &port.address().to_string(), "--name", "web"]);
    let mut caller = posts::client(&fleet.admin);
    until("the server answers", || caller.get("/@db/web/work"));

    old.stop();
    std::thread::scope(|scope| {
        let call = scope.spawn(|| caller.post("/@db/web/work", "1"));
        super::until_health(&host, "service_down");
        let _new = start("new");
        assert!(call.join().unwrap().unwrap().contains("new"));
    });
}

#[test]
fn the_map_has_a_borrowers_calls_and_no_denial_that_nobody_met() {
    let (fleet, host) = with_host();
    let (admin, guest) = (&fleet.admin, agent("guest", &fleet.url));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    host.json(&["expose", &listener.local_addr().unwrap().to_string(), "--name", "wiki"]);
    let _server = Server::start("wiki", listener);
    expose_echo(&host, &["postgres"]);

    let line = text(&host.json(&["share", "postgres"])["line"]);
    guest.json(&["borrow", &line]);
    drop(until("the borrower calls", || open(&guest, &host.node_id(), "postgres")));
    admin
        .until_json(&["calls", "map"], |map| map["edges"][0]["from"]["node_id"] == guest.node_id());

    let worker = member("worker", &invite(admin, &[]));
    let mut caller = posts::client(&worker);
    until("the wiki answers", || caller.get("/@db/wiki/work"));
    let session = until("the database answers", || open(&worker, "db", "postgres"));
    set_policy(admin, "default = \"deny\"\n");
    wait_until_closed(&session);

    for home in [&host, &worker] {
        home.until_json(&["calls", "--failed"], |list| list["calls"][0]["service"] == "postgres");
        assert_eq!(home.json(&["calls", "--denied"])["calls"], serde_json::json!([]));
    }
    let map = admin.json(&["calls", "map"]);
    let wiki =
        map["edges"].as_array().unwrap().iter().find(|edge| edge["service"] == "wiki").unwrap();
    assert_eq!([&wiki["served"], &wiki["denied"], &wiki["failed"]], [1, 0, 0], "{map}");
}
