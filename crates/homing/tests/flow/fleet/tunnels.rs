//! Sessions and sticky services through `CONNECT`, SOCKS and `forward`.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use homing_testing::{WAIT_LIMIT, until};

use super::{Fleet, LOOPBACK, invite, member, text};
use crate::flow::forward::forward;
use crate::support::Home;

const HOST: &str = "web.worker.tag.agent.internal";
const TO_TAG: &[&str] = &["0", "tag:worker:web"];
const INITIALIZE: &str = r#"{"jsonrpc":"2.0","id":1,"method":"initialize","params":{}}"#;
const PING: &str = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;
const RESULT: &str = r#"{"jsonrpc":"2.0","id":1,"result":{"protocolVersion":"2025-11-25"}}"#;

/// One end of an HTTP/1 connection.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn to(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        Self(BufReader::new(stream))
    }

    fn by_connect(gateway: &str) -> Self {
        let mut tunnel = Self::to(gateway);
        tunnel.send(format!("CONNECT {HOST}:80 HTTP/1.1\r\nHost: {HOST}\r\n\r\n"));
        assert!(tunnel.message().starts_with("http/1.1 200"));
        tunnel
    }

    fn by_socks(gateway: &str) -> Self {
        let mut tunnel = Self::to(gateway);
        let start = [5, 1, 0, 5, 1, 0, 3, HOST.len() as u8];
        tunnel.send([&start[..], HOST.as_bytes(), &[0, 80]].concat());
        tunnel.0.read_exact(&mut [0; 12]).unwrap();
        tunnel
    }

    fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.get_mut().write_all(bytes.as_ref()).unwrap();
    }

    /// Reads a message, and returns its head in lower case.
    fn message(&mut self) -> String {
        let lines = self.0.by_ref().lines().map_while(Result::ok);
        let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let head = lines.join("\n").to_lowercase();
        let length = field(&head, "content-length").parse().unwrap_or(0);
        self.0.read_exact(&mut vec![0; length]).unwrap();
        head
    }

    /// Returns the member that answers a request which continues nothing.
    fn who(&mut self) -> String {
        self.send("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
        field(&self.message(), "server")
    }

    fn post(&mut self, fields: &str, body: &str) -> String {
        self.send(format!(
            "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{fields}\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        ));
        self.message()
    }
}

fn field(head: &str, name: &str) -> String {
    let value = head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_default().to_owned()
}

/// Answers with the server's name and with what it was asked, or announces an endpoint.
fn answer(name: &str, mut client: Connection) {
    loop {
        let head = client.message();
        let Some(path) = head.split(' ').nth(1) else { return };
        if path == "/sse" {
            client.send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n");
            return client.send("event: endpoint\ndata: /messages?s=1\n\n");
        }
        let session = if head.starts_with("post") { "Mcp-Session-Id" } else { "Unused" };
        client.send(format!(
            "HTTP/1.1 200 OK\r\nServer: {name}\r\n{session}: of-{name}\r\nPath: {path}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{RESULT}",
            RESULT.len()
        ));
    }
}

/// Starts a member that offers `web`, and waits until `caller` knows of it.
fn worker(caller: &Home, name: &'static str, options: &[&str]) -> Home {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(name, Connection(BufReader::new(stream))));
        }
    });
    let home = member(name, &invite(caller, &["--tag", "worker"]));
    home.json(&[&["expose", &port, "--name", "web"], options].concat());
    until("the service is listed", || match caller.json(&["services"]).to_string() {
        list if list.contains(&format!("\"{name}")) => Ok(()),
        list => Err(list),
    });
    home
}

fn gateway(home: &Home) -> String {
    text(&home.json(&["info"])["gateway"]["listen"])
}

#[test]
fn a_session_keeps_its_member_in_every_tunnel_and_so_does_a_connection() {
    let Fleet { admin, .. } = &Fleet::new();
    let workers = ["one", "two"].map(|name| worker(admin, name, &[]));
    let gateway = gateway(admin);
    let (_forward, port) = forward(admin, TO_TAG);
    let first = Connection::by_connect(&gateway).post("", INITIALIZE);
    let session = format!("Mcp-Session-Id: {}\r\n", field(&first, "mcp-session-id"));
    let mut members = BTreeSet::new();
    for _ in 0..2 {
        let tunnels = [
            Connection::by_connect(&gateway),
            Connection::by_socks(&gateway),
            Connection::to(&port),
        ];
        for mut tunnel in tunnels {
            assert_eq!(field(&tunnel.post(&session, PING), "server"), field(&first, "server"));
            let own = tunnel.who();
            assert_eq!(field(&tunnel.post(&session, PING), "server"), field(&first, "server"));
            assert_eq!(tunnel.who(), own);
            members.insert(own);
        }
    }
    assert_eq!(members.len(), 2);
    for home in workers.iter().chain([admin]) {
        let calls = home.json(&["calls", "--limit", "100"]).to_string();
        assert!(!calls.contains("stream_broken"), "{calls}");
    }
}

#[test]
fn a_forward_needs_no_gateway_port_and_keeps_the_rules_of_a_connection() {
    let Fleet { admin, .. } = &Fleet::new();
    let mut caller = Home::new();
    caller.json(&["config", "set", "gateway.enabled", "false"]);
    caller
        .start(&[&["--hostname", "caller", "--join", &invite(admin, &[])], &LOOPBACK[..]].concat());
    let one = worker(admin, "one", &[]);
    caller.json(&["wait", "online", "one.research"]);
    let (_forward, port) = forward(&caller, TO_TAG);
    let mut kept = Connection::to(&port);
    assert_eq!(kept.who(), "one");

    let mut page = Connection::to(&port);
    page.send("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    page.0.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(field(&page.message(), "server"), "one");
    assert_eq!(page.0.read(&mut [0]).unwrap(), 0);

    let _two = worker(admin, "two", &[]);
    assert_eq!(kept.who(), "one");
    one.json(&["drain"]);
    assert_eq!(kept.who(), "two");
}

#[test]
fn a_caller_stays_with_one_member_of_a_sticky_service_until_it_drains() {
    for mode in ["--http", "--tcp"] {
        let Fleet { admin, .. } = &Fleet::new();
        let [one, two] = ["one", "two"].map(|name| worker(admin, name, &["--sticky", mode]));
        assert_eq!(one.json(&["expose", "list"])["services"][0]["sticky"], true);
        let gateway = gateway(admin);
        let (_forward, port) = forward(admin, TO_TAG);
        let call = |number| match number % 3 {
            0 => Connection::to(&port).who(),
            1 => Connection::by_connect(&gateway).who(),
            _ => {
                let mut proxy = Connection::to(&gateway);
                proxy.send(format!("GET http://{HOST}/ HTTP/1.1\r\nHost: {HOST}\r\n\r\n"));
                field(&proxy.message(), "server")
            }
        };
        let burst = || {
            let mut members: BTreeSet<String> = std::thread::scope(|scope| {
                let calls: Vec<_> = (0..12).map(|it| scope.spawn(move || call(it))).collect();
                calls.into_iter().map(|call| call.join().unwrap()).collect()
            });
            assert_eq!(members.len(), 1, "{members:?}");
            members.pop_first().unwrap()
        };
        let (chosen, other) = if burst() == "one" { (one, "two") } else { (two, "one") };
        chosen.json(&["drain"]);
        assert_eq!(burst(), other);
        let _three = worker(admin, "three", &["--sticky", mode]);
        assert_eq!(burst(), other);
    }
}

#[test]
fn an_announced_endpoint_and_oauth_metadata_are_found_by_the_path_url() {
    let Fleet { admin, .. } = &Fleet::new();
    let _one = worker(admin, "one", &[]);
    let gateway = gateway(admin);
    let get = |path: &str| {
        let mut client = Connection::to(&gateway);
        client.send(format!("GET {path} HTTP/1.0\r\nHost: {gateway}\r\n\r\n"));
        std::io::read_to_string(client.0).unwrap()
    };
    assert!(get("/@one/web/sse").ends_with("data: /@one/web/messages?s=1\n\n"));
    let resource = "/.well-known/oauth-protected-resource/@one/web/mcp";
    assert_eq!(field(&get(resource), "path"), resource);
    let issuer = "/.well-known/oauth-authorization-server";
    assert_eq!(field(&get(&format!("{issuer}/@one/web")), "path"), issuer);
}
