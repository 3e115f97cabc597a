//! Two members, a service of each kind, and the ways from one to the other.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use homing_testing::web::Client;
use homing_testing::{WAIT_LIMIT, until};
use serde_json::{Value, json};

use super::cases::{Case, FILES, FORWARDED, Route, Rules};
use super::interface::Interface;
use super::targets::{STDIO_SERVER, Seen, read_head};
use crate::flow::fleet::{LOOPBACK, invite, ping, set_policy, text};
use crate::flow::forward::forward;
use crate::support::{Home, Running, converse_with, relay};

pub(super) struct Stage {
    /// The ports that are also exposed by their number.
    pub(super) ports: [u16; 2],
    seen: Seen,
    gateway: String,
    forwards: BTreeMap<&'static str, (Running, String)>,
    /// The caller's interface, and the host's address.
    tun: Option<(Interface, String)>,
    caller: Home,
    host: Home,
    _relay: Home,
}

impl Stage {
    /// With `has_tun`, the test must run in a network namespace of its own.
    pub(super) fn new(has_tun: bool) -> Self {
        let start = |args: &[&str]| {
            let mut home = Home::new();
            home.start(&[args, &LOOPBACK[..], has_tun.then_some("--tun").as_slice()].concat());
            home
        };
        let (relay, url) = relay();
        let caller = start(&["--hostname", "laptop", "--relay", &url]);
        let interface = has_tun.then(|| Interface::of(&caller));
        caller.json(&["fleet", "create", "research"]);
        let host = start(&["--hostname", "db-1", "--join", &invite(&caller, &["--tag", "db"])]);
        let seen = Seen::default();
        let ports = expose(&host, &seen, if has_tun { "[::]:0" } else { "127.0.0.1:0" });
        ping(&caller, "db-1");
        let url = text(&caller.json(&["url", "db-1", "web"])["url"]);
        let gateway = url.split('/').nth(2).unwrap().to_owned();
        let forwards =
            FORWARDED.map(|it| (it, forward(&caller, &["0", &format!("db-1:{it}")]))).into();
        let tun = interface.map(|interface| (interface, text(&host.json(&["info"])["address"])));
        Self { ports, seen, gateway, forwards, tun, caller, host, _relay: relay }
    }

    /// Sets the policy, and waits until it is in force.
    pub(super) fn apply(&self, rules: &Rules) {
        set_policy(&self.caller, &rules.to_string());
        let version = |home: &Home| {
            let policy = Client::of_daemon(home.dir()).get("/v1/fleets/policy").unwrap();
            serde_json::from_str::<Value>(&policy).unwrap()["version"].as_u64().unwrap()
        };
        until("the host has the policy", || version(&self.host) == version(&self.caller));
        let question = json!({ "from": "laptop", "to": "db-1", "service": "tun" });
        if let Some((interface, address)) = &self.tun
            && post(&self.host, "/v1/fleets/policy/test", &question)["allowed"] == true
        {
            // An interface remembers a refusal for a moment.
            let connect = || interface.connect(address, &self.ports[0].to_string());
            until("packets pass", || !converse(connect(), "GET / HTTP/1.0\r\n\r\n").is_empty());
        }
    }

    /// Returns whether `fleet policy test` and `explain` allow a case. Each end answers one of them.
    pub(super) fn predictions(&self, case: &Case) -> [bool; 2] {
        let mut question = json!({ "from": "laptop", "to": "db-1", "service": "tun" });
        if case.route != Route::Tun {
            question["service"] = json!(case.service);
            question["tool"] = json!(case.tool());
            if !case.is_line() {
                question["method"] = json!(case.method);
                question["path"] = json!(case.path);
            }
        }
        let mut ends = [&self.caller, &self.host];
        ends.rotate_left(case.id as usize % 2);
        [
            post(ends[0], "/v1/fleets/policy/test", &question)["allowed"] == true,
            post(ends[1], "/v1/explain", &question)["works"] == true,
        ]
    }

    /// Makes the call, and returns the path at which its target saw it.
    pub(super) fn send(&self, case: &Case) -> Option<String> {
        let service = case.service.as_str();
        let command = match case.route {
            Route::Connect => Some(self.caller.command(&["connect", "db-1", service])),
            Route::McpConnect => {
                Some(self.caller.command(&["mcp", "connect", &format!("db-1/{service}")]))
            }
            Route::Tun => self.tun.as_ref().map(|(interface, to)| interface.connect(to, service)),
            _ => None,
        };
        let answer = match command {
            Some(command) if case.is_line() => converse(command, &case.line()),
            Some(command) => converse(command, &case.http("localhost", "")),
            None => read_head(&mut self.by_tcp(case)),
        };
        match service {
            "dir" => answer.starts_with("HTTP/1.1 200").then(|| case.path.to_owned()),
            "mcp" => {
                let lines = fs::read_to_string(self.host.path("lines")).unwrap_or_default();
                lines.contains(&case.mark()).then(|| "/mcp".to_owned())
            }
            _ => self.seen.take(&case.mark()),
        }
    }

    /// Sends a request through the gateway or a forward. If a tunnel is refused, the stream ends.
    pub(super) fn by_tcp(&self, case: &Case) -> TcpStream {
        let service = case.service.as_str();
        let address =
            if case.route == Route::Forward { &self.forwards[service].1 } else { &self.gateway };
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        let name = match case.route {
            Route::PortNumber => format!("db-1.agent.internal:{service}"),
            _ => format!("{service}.db-1.agent.internal"),
        };
        let request = match case.route {
            Route::Forward => Some(case.http(address, "")),
            Route::GatewayName | Route::PortNumber => {
                Some(case.http(&name, &format!("http://{name}")))
            }
            Route::HttpConnect => {
                let connect = format!("CONNECT {name}:80 HTTP/1.1\r\nhost: {name}:80\r\n\r\n");
                stream.write_all(connect.as_bytes()).unwrap();
                read_head(&mut stream).starts_with("HTTP/1.1 200").then(|| case.http(&name, ""))
            }
            Route::Socks => socks(&mut stream, &name).then(|| case.http(&name, "")),
            _ => Some(case.http(address, &format!("/@db-1/{service}"))),
        };
        match request {
            Some(request) => stream.write_all(request.as_bytes()).ok(),
            None => stream.shutdown(std::net::Shutdown::Both).ok(),
        };
        stream
    }
}

/// Exposes a service of each kind, and returns the ports that are services too.
fn expose(host: &Home, seen: &Seen, address: &str) -> [u16; 2] {
    let [web, url, raw] = [(); 3].map(|()| seen.serve_port(address));
    let folder = host.path("site").display().to_string();
    for file in FILES {
        let file = format!("{folder}{}", file.replace("%23", "#").replace("%25", "%"));
        fs::create_dir_all(file.rsplit_once('/').unwrap().0).unwrap();
        fs::write(file, "a").unwrap();
    }
    for arguments in [
        format!("{web} --name web"),
        format!("http://127.0.0.1:{web}/app --name second"),
        format!("http://127.0.0.1:{url}/mcp --name url"),
        format!("{raw} --tcp --name raw"),
        web.to_string(),
        url.to_string(),
    ] {
        host.json(&["expose"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
    }
    host.json(&["expose", &folder, "--name", "dir"]);
    let lines = host.path("lines").display().to_string();
    let done = host.run(&["expose", "--name", "mcp", "--", "sh", "-c", STDIO_SERVER, &lines]);
    assert_eq!(done.code, 0, "{done:?}");
    seen.listen(host, "sdk", "http");
    seen.listen(host, "own", "bytes");
    [web, url]
}

/// Asks the local API, as the commands do. An error allows nothing.
fn post(home: &Home, path: &str, body: &Value) -> Value {
    let answer = Client::of_daemon(home.dir()).post(path, &body.to_string());
    answer.map_or_default(|text| serde_json::from_str(&text).unwrap())
}

/// Gives a command its input, and returns its first line.
fn converse(mut command: Command, input: &str) -> String {
    let mut child = Running(converse_with(&mut command));
    child.0.stdin.as_mut().unwrap().write_all(input.as_bytes()).ok();
    let mut line = String::new();
    BufReader::new(child.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    line
}

/// Opens a tunnel to port 80 of a name (RFC 1928).
fn socks(stream: &mut TcpStream, name: &str) -> bool {
    let mut reply = [0; 10];
    stream.write_all(&[5, 1, 0]).unwrap();
    stream.read_exact(&mut reply[..2]).unwrap();
    stream
        .write_all(&[&[5, 1, 0, 3, name.len() as u8][..], name.as_bytes(), &[0, 80]].concat())
        .unwrap();
    stream.read_exact(&mut reply).is_ok() && reply[1] == 0
}
