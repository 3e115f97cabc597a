//! Tests fleets with real daemons. This file has the shared setup.

mod absences;
mod ansible;
mod attestation;
mod checkpoints;
mod choosing;
mod clock;
mod copies;
mod databases;
mod defaults;
mod delivery;
mod explain;
mod failing;
mod fan;
mod handshakes;
mod health;
mod http_rules;
mod invitations;
pub(super) mod inviters;
mod keys;
mod lasting;
mod limits;
mod load;
mod losses;
mod lost_relays;
mod meanings;
mod members;
mod messages;
mod mixed_upkeep;
mod named_tools;
mod names;
mod oidc;
mod openings;
mod own_services;
mod plans;
mod policy;
mod posts;
mod promises;
mod relays;
mod removals;
mod renaming;
mod replacements;
mod restores;
mod restrictions;
mod routes;
mod runs;
mod scale;
mod search;
mod sessions;
mod set_up;
mod shares;
mod slow_disks;
mod tags;
mod token_files;
mod tokens;
mod tool_sessions;
mod tools;
mod tunnels;
mod unlinked;
pub(super) mod upkeep;
mod versions;
mod warnings;
mod years;

use std::assert_matches;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;

use homing_testing::{WAIT_LIMIT, until};
use serde_json::Value;

use crate::support::{Home, agent, relay};

const LOOPBACK: [&str; 2] = ["--listen", "127.0.0.1:0"];

/// A relay, and an agent that has created the fleet `research`.
struct Fleet {
    admin: Home,
    url: String,
    relay: Home,
}

impl Fleet {
    fn new() -> Self {
        let (relay, url) = relay();
        let admin = agent("laptop", &url);
        assert_eq!(admin.json(&["fleet", "create", "research"])["state"], "member");
        Self { admin, url, relay }
    }
}

pub(super) fn invite(admin: &Home, flags: &[&str]) -> String {
    text(&admin.json(&[&["fleet", "invite", "research"], flags].concat())["token"])
}

/// Starts an agent that knows nothing but its name and a token.
fn member(name: &str, token: &str) -> Home {
    let mut home = Home::new();
    home.start(&[&["--hostname", name, "--join", token], &LOOPBACK[..]].concat());
    home
}

pub(super) fn set_policy(admin: &Home, policy: &str) -> Value {
    admin.json(&["fleet", "policy", "set", &write(admin, "policy.toml", policy)])
}

/// Writes a file into a home and returns its path.
fn write(home: &Home, file: &str, contents: &str) -> String {
    std::fs::write(home.path(file), contents).unwrap();
    home.path(file).display().to_string()
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

#[track_caller]
pub(super) fn until_state(home: &Home, state: &str) -> Value {
    home.until_json(&["fleet", "list"], |list| list["fleets"][0]["state"] == state)["fleets"][0]
        .take()
}

#[track_caller]
pub(super) fn until_members(home: &Home, count: usize) -> Value {
    let is_complete = |list: &Value| list["members"].as_array().unwrap().len() == count;
    home.until_json(&["status", "--fleet", "research"], is_complete)["members"].take()
}

#[track_caller]
fn until_health(home: &Home, text: &str) {
    home.until_json(&["status"], |status| status["health"].to_string().contains(text));
}

#[track_caller]
fn until_no_warning(home: &Home) {
    home.until_json(&["status"], |status| !status["health"].to_string().contains("\"fleet_"));
}

#[track_caller]
pub(super) fn until_confirmed(home: &Home) {
    let confirmed = "homing_fleet_confirmed{fleet=\"research\"} 1";
    until("the member is confirmed", || home.run(&["metrics"]).stdout.contains(confirmed));
}

pub(super) fn ping(from: &Home, to: &str) {
    from.until_ok(&["ping", to, "-c", "1"]);
}

/// Exposes an echo server under each service name.
pub(super) fn expose_echo(home: &Home, services: &[&str]) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    for service in services {
        home.json(&["expose", &address, "--name", service, "--tcp"]);
    }
}

/// Opens a stream to an echo service and checks that it answers, or returns the API's error.
pub(super) fn open(home: &Home, peer: &str, service: &str) -> Result<UnixStream, Value> {
    let stream = connect(home, peer, service)?;
    if echoes(&stream) { Ok(stream) } else { Err("the stream broke".into()) }
}

/// Opens a stream, or returns the API's error.
fn connect(home: &Home, peer: &str, service: &str) -> Result<UnixStream, Value> {
    let mut stream = UnixStream::connect(home.path("homing.sock")).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let request = format!(
        "POST /v1/connect?peer={peer}&service={service}&timeout_ms=5000 HTTP/1.1\r\n\
         Host: homing\r\nConnection: Upgrade\r\nUpgrade: homing-stream\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    if !head.starts_with(b"HTTP/1.1 101") {
        return Err(serde_json::Deserializer::from_reader(stream)
            .into_iter()
            .next()
            .unwrap()
            .unwrap());
    }
    Ok(stream)
}

pub(super) fn echoes(mut stream: &UnixStream) -> bool {
    stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])).is_ok()
}

#[track_caller]
pub(super) fn wait_until_closed(mut stream: &UnixStream) {
    let end = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset));
}

/// Waits until a stream is refused with `code`.
#[track_caller]
pub(super) fn until_refused(home: &Home, peer: &str, service: &str, code: &str) -> Value {
    until(&format!("a stream is refused with {code}"), || match open(home, peer, service) {
        Err(error) if error["code"] == code => Ok(error),
        other => Err(other.err().unwrap_or_else(|| "the stream opened".into())),
    })
}

/// Runs a command that must succeed, and returns all that it printed on one line.
pub(super) fn said(home: &Home, args: &[&str]) -> String {
    let finished = home.run(args);
    assert_eq!(finished.code, 0, "{args:?}: {}", finished.stderr);
    let all = format!("{} {}", finished.stdout, finished.stderr);
    all.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn until_open(home: &Home, peer: &str, service: &str) -> UnixStream {
    until(&format!("{service} opens"), || open(home, peer, service))
}
