//! Tests that the program's version is shown, for this program and for its peers, and that another
//! version of the protocol is refused.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use homing_core::message::MESH_VERSION;
use homing_testing::{ReservedPort, until};
use homing_transport::MESH_VERSION_HEADER;

use crate::flow::fleet::invite;
use crate::flow::forward::pair;
use crate::support::{Home, finished};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_version_names_the_commit_and_its_date() {
    let mut git = Command::new("git");
    git.arg(concat!("--git-dir=", env!("CARGO_MANIFEST_DIR"), "/../../.git")).env("TZ", "UTC");
    git.args(["log", "-1", "--no-show-signature", "--abbrev=8", "--date=format-local:%F"]);
    // If git or the checkout is missing, the version names no commit.
    let commit = git.arg("--format= (%h %cd)").output().map_or_default(|done| done.stdout);
    let commit = String::from_utf8(commit).unwrap();
    let home = Home::of(env!("CARGO_BIN_EXE_homing").as_ref());
    assert_eq!(home.run(&["--version"]).stdout, format!("homing {VERSION}{}\n", commit.trim_end()));
}

#[test]
fn status_and_the_list_of_members_show_the_version_of_each_peer() {
    let (a, _b, _relay, _) = pair();
    a.json(&["fleet", "create", "research"]);
    let mut member = Home::new();
    member.start(&["--hostname", "worker", "--listen", "127.0.0.1:0", "--join", &invite(&a, &[])]);
    for (args, peer) in [(&["status"][..], "agent-b "), (&["fleet", "members"], "worker ")] {
        until(&format!("the version of {peer}is listed"), || {
            let table = a.run(args).stdout;
            let has = |start, end| table.lines().any(|l| l.starts_with(start) && l.ends_with(end));
            if has("NAME", "VERSION") && has(peer, VERSION) { Ok(()) } else { Err(table) }
        });
    }
    let narrow = finished(a.command(&["status"]).env("COLUMNS", "80").output().unwrap()).stdout;
    assert!(narrow.lines().next().unwrap().ends_with("VERSION"), "a table at 80 columns: {narrow}");
}

/// Passes connections on to a relay, and changes the protocol version that each of them names.
fn pose_as(version: u32, front: TcpListener, relay: SocketAddr) {
    for mut agent in front.incoming().map_while(Result::ok) {
        let mut request = Vec::new();
        let mut byte = [0];
        while !request.ends_with(b"\r\n\r\n") && agent.read_exact(&mut byte).is_ok() {
            request.extend(byte);
        }
        let header = |version| format!("{MESH_VERSION_HEADER}: {version}");
        let request = String::from_utf8(request).unwrap();
        let request = request.replace(&header(MESH_VERSION), &header(version));

        let Ok(mut relay) = TcpStream::connect(relay) else { return };
        relay.write_all(request.as_bytes()).unwrap();
        let (mut to_agent, mut from_relay) =
            (agent.try_clone().unwrap(), relay.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut agent, &mut relay));
        thread::spawn(move || io::copy(&mut from_relay, &mut to_agent));
    }
}

#[test]
fn a_relay_and_an_agent_of_another_version_both_say_which_must_upgrade() {
    for (version, agent_says, relay_says) in [
        (MESH_VERSION - 1, "upgrade this agent", "upgrade it there"),
        (MESH_VERSION + 1, "upgrade the relay", "upgrade it here"),
    ] {
        let (front, port) = (TcpListener::bind("127.0.0.1:0").unwrap(), ReservedPort::any());
        let url = format!("http://{}/", front.local_addr().unwrap());
        let (mut relay, mut agent, address) = (Home::new(), Home::new(), port.address());
        let place = ["--listen", &address.to_string(), "--quic-port", "0", "--public-url", &url];
        relay.spawn(&[&["relay", "serve", "--plain-http"], &place[..]].concat());
        relay.until_ok(&["wait", "online", "--timeout", "1s"]);
        thread::spawn(move || pose_as(version, front, address));

        agent.spawn(&["daemon", "run", "--listen", "127.0.0.1:0", "--relay", &url]);
        agent.until_json(&["netcheck"], |check| {
            check["relays"][0]["error"].to_string().contains(agent_says)
        });
        relay.until_json(&["info"], |info| info["health"].to_string().contains(relay_says));
    }
}
