//! A real registry with a client for it, and agents that have no daemon.

use std::io::{Read, Write};
use std::net::TcpStream;

use data_encoding::BASE64URL_NOPAD;
use homing_testing::until;
use serde_json::{Value, json};

use crate::support::Home;

pub(super) const IPNS: &str = "application/vnd.ipfs.ipns-record";

/// A running `homing registry serve`.
pub(super) struct Registry {
    pub(super) home: Home,
    pub(super) listen: String,
}

impl Registry {
    pub(super) fn start(flags: &[&str]) -> Self {
        Self::start_in(Home::new(), flags)
    }

    pub(super) fn start_in(mut home: Home, flags: &[&str]) -> Self {
        home.spawn(&[&["registry", "serve", "--listen", "127.0.0.1:0"], flags].concat());
        let info = home.until_json(&["info"], |info| info["ticket"].is_string());
        Self { listen: info["serving_registry"]["listen"].as_str().unwrap().to_owned(), home }
    }

    pub(super) fn ticket(&self) -> String {
        self.home.json(&["info"])["ticket"].as_str().unwrap().to_owned()
    }

    /// Kills the registry, and returns its home.
    pub(super) fn kill(mut self) -> Home {
        self.home.kill();
        self.home
    }

    /// Sends a request such as `GET /path`, and returns the status and the body.
    pub(super) fn send(&self, request: &str, media: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let mut stream = TcpStream::connect(&self.listen).unwrap();
        let length = body.len();
        let head = format!(
            "{request} HTTP/1.0\r\nhost: localhost\r\ncontent-type: {media}\r\n\
             content-length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        let end = answer.windows(4).position(|it| it == b"\r\n\r\n").unwrap();
        (String::from_utf8_lossy(&answer[9..12]).parse().unwrap(), answer[end + 4..].to_vec())
    }

    pub(super) fn get(&self, path: &str) -> (u16, Vec<u8>) {
        self.send(&format!("GET {path}"), "text/plain", b"")
    }

    pub(super) fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&self.get(path).1).unwrap()
    }

    /// Repeats a request until its JSON is `wanted`.
    #[track_caller]
    pub(super) fn until(&self, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        until(&format!("{} answers {path}", self.listen), || {
            let answer = self.json(path);
            if wanted(&answer) { Ok(answer) } else { Err(answer) }
        })
    }

    /// Returns the node IDs of a search's hits.
    pub(super) fn search(&self, request: &Value) -> Vec<String> {
        let (_, body) =
            self.send("POST /v1/search", "application/json", request.to_string().as_bytes());
        let found: Value = serde_json::from_slice(&body).unwrap();
        let hits = found["hits"].as_array().unwrap_or_else(|| panic!("{found}")).iter();
        hits.map(|hit| hit["entity"]["node_id"].as_str().unwrap().to_owned()).collect()
    }
}

/// An agent without a daemon, whose card offers MCP.
pub(super) struct Listed {
    home: Home,
    pub(super) id: String,
    pub(super) card: Vec<u8>,
}

impl Listed {
    pub(super) fn register(name: &str, description: &str, at: &Registry) -> Self {
        let home = Home::new();
        home.json(&["key", "init"]);
        let agent = Self { id: home.node_id(), card: card(description), home };
        let file = agent.home.path("card.json");
        std::fs::write(&file, &agent.card).unwrap();
        let record = agent.sign(&["new", "--name", name, "--card", file.to_str().unwrap()]);
        let [record, card] = [&record, &agent.card].map(|bytes| BASE64URL_NOPAD.encode(bytes));
        let body = json!({"record": record, "card": card}).to_string();
        assert_eq!(at.send("POST /v1/entities", "application/json", body.as_bytes()).0, 201);
        agent
    }

    pub(super) fn path(&self) -> String {
        format!("/v1/entities/{}", self.id)
    }

    pub(super) fn beat(&self, at: &Registry) {
        let request = format!("POST {}/heartbeat", self.path());
        assert_eq!(at.send(&request, "application/cose", &self.sign(&["heartbeat"])).0, 200);
    }

    pub(super) fn withdraw(&self, at: &Registry) {
        let request = format!("DELETE {}", self.path());
        assert_eq!(at.send(&request, "application/cose", &self.sign(&["withdraw"])).0, 200);
    }

    fn sign(&self, args: &[&str]) -> Vec<u8> {
        let file = self.home.path("signed.cose");
        self.home.json(&[&["record"], args, &["--to", file.to_str().unwrap()]].concat());
        std::fs::read(file).unwrap()
    }
}

pub(super) fn card(description: &str) -> Vec<u8> {
    let url = "https://oracle.example.com/";
    let interface =
        |binding: &str| json!({"url": url, "protocolBinding": binding, "protocolVersion": "1.0"});
    let card = json!({
        "name": "Oracle", "description": description, "version": "1.0.0",
        "supportedInterfaces": [interface("JSONRPC"), interface("MCP")], "capabilities": {},
        "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "forecast", "name": "Forecast", "description": "Rain", "tags": ["sky"]}],
    });
    card.to_string().into_bytes()
}
