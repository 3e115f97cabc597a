//! POSTs through the gateway: on kept streams, across a restart, and past a member's rule.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;

use homing_testing::until;
use homing_testing::web::{Client, Server};

use super::{Fleet, connect, invite, member, set_policy, text};
use crate::support::Home;

const BY_NAME: &str = "/@one.research/web/work";

#[test]
fn posts_on_kept_streams_survive_a_restart_and_notice_a_death() {
    let Fleet { admin, .. } = &Fleet::new();
    let (host, server) = worker(admin, "one");
    let mut client = client(admin);
    until("the host answers", || client.get(BY_NAME));
    // This is longer than a stream without a farewell may idle.
    std::thread::sleep(Duration::from_millis(1_200));
    client.post(BY_NAME, "0").unwrap();
    let mut sent = 1;
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| host.json(&["restart"]));
        while !restart.is_finished() {
            client.post(BY_NAME, &sent.to_string()).unwrap();
            sent += 1;
            std::thread::sleep(Duration::from_millis(60));
        }
    });
    assert_eq!(server.processed(), (0..sent).map(|id| id.to_string()).collect::<Vec<_>>());

    let (mut doomed, _server) = worker(admin, "two");
    until("the host answers", || client.get("/@two.research/web/work"));
    doomed.kill();
    std::thread::sleep(Duration::from_millis(100));
    let error = client.post("/@two.research/web/work", "late").unwrap_err();
    // On a slow machine, the death is known before the request is sent.
    let was_sent = error.contains("may or may not have arrived");
    assert!(error.contains(if was_sent { "stream_broken" } else { "peer_offline" }), "{error}");
    let error = client.post("/@two.research/web/work", "later").unwrap_err();
    assert!(error.contains("peer_offline"), "{error}");
}

#[test]
fn a_draining_host_says_farewell_only_to_a_caller_that_asked() {
    let Fleet { admin, .. } = &Fleet::new();
    let (host, _server) = worker(admin, "one");
    let streams = ["Keep-Alive: homing-farewell=wanted\r\n", ""].map(|wish| {
        let mut stream = until("the stream opens", || connect(admin, "one.research", "web"));
        write!(stream, "GET /work HTTP/1.1\r\nHost: x\r\n{wish}\r\n").unwrap();
        let mut stream = BufReader::new(stream);
        stream.fill_buf().unwrap();
        stream
    });
    host.json(&["drain"]);
    let [asked, plain] = streams.map(|stream| std::io::read_to_string(stream).unwrap());
    assert!(asked.contains("farewell=given") && asked.contains("oneHTTP/1.1 503 "), "{asked}");
    assert!(plain.ends_with("one") && !plain.contains("farewell"), "{plain}");
}

#[test]
fn a_request_that_one_members_rule_denies_goes_to_another() {
    let Fleet { admin, .. } = &Fleet::new();
    let _workers = [worker(admin, "one"), worker(admin, "two")];
    let rule = "[[rule]]\nfrom = '*'\nservices = ['web']\naction = 'deny'\n";
    let rules = format!("{rule}to = 'two'\nmethods = ['POST']\n{rule}to = '*'\npaths = ['/no']\n");
    set_policy(admin, &format!("default = 'allow'\n{rules}"));
    let mut client = client(admin);
    for name in ["one", "two"] {
        let path = format!("/@{name}.research/web/no");
        until("the policy applies", || client.get(&path).unwrap_err().contains("policy_denied"));
        until("it serves the tag", || client.get("/@tag:worker/web/work").as_deref() == Ok(name));
    }
    for _ in 0..6 {
        assert_eq!(client.post("/@tag:worker/web/work", "job").unwrap(), "one");
    }
    let denied = client.post("/@tag:worker/web/no", "job").unwrap_err();
    assert!(denied.contains("policy_denied"), "{denied}");
}

fn worker(admin: &Home, name: &str) -> (Home, Server) {
    let home = member(name, &invite(admin, &["--tag", "worker"]));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = Server::start(name, listener);
    home.json(&["expose", &url, "--name", "web"]);
    (home, server)
}

pub(super) fn client(home: &Home) -> Client {
    Client::of_gateway(text(&home.json(&["info"])["gateway"]["listen"]).parse().unwrap())
}
