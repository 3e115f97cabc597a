//! Generates rules and requests from a seed.

use std::fmt;

use homing_fleet::policy_file;
use serde_json::json;
use sha2::{Digest, Sha256};

/// The ways to a service, as in docs/reference/rules.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    GatewayPath,
    GatewayName,
    HttpConnect,
    Socks,
    Forward,
    Connect,
    McpConnect,
    Bridge,
    Listener,
    PortNumber,
    SecondName,
    Tun,
}

/// The routes that need no privilege.
pub(super) const ROUTES: [Route; 11] = [
    Route::GatewayPath,
    Route::GatewayName,
    Route::HttpConnect,
    Route::Socks,
    Route::Forward,
    Route::Connect,
    Route::McpConnect,
    Route::Bridge,
    Route::Listener,
    Route::PortNumber,
    Route::SecondName,
];
/// The services with a name; see [`super::stage::Stage::new`].
pub(super) const NAMES: [&str; 8] = ["mcp", "url", "web", "raw", "second", "dir", "sdk", "own"];
/// The services that have a `homing forward`.
pub(super) const FORWARDED: [&str; 4] = ["mcp", "url", "web", "raw"];
/// The paths of the files in the directory.
pub(super) const FILES: [&str; 5] =
    ["/admin/a", "/docs/a", "/docs/C%23.md", "/docs/100%25", "/docs/a;b"];
const PATHS: [&str; 12] = [
    "/",
    "/mcp",
    "/app/admin",
    "/app/mcp",
    "/administrator",
    "/ADMIN",
    "/admin;x",
    "/%2561dmin",
    "/admin%2Fa",
    "/docs/org%2Fmodel",
    "/docs/caf%C3%A9",
    "/docs/%252e%252e/admin",
];
const VERSION: &str = "2026-07-28";

pub(super) struct Rule {
    services: Vec<String>,
    allows: bool,
    tool: Option<&'static str>,
    method: Option<&'static str>,
    path: Option<&'static str>,
}

pub(super) struct Rules {
    pub(super) allows_rest: bool,
    pub(super) list: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Payload {
    None,
    Tool(&'static str),
    WebSocket,
    /// A file that looks like a form which overrides the method.
    Upload,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) id: u64,
    pub(super) route: Route,
    pub(super) service: String,
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) payload: Payload,
}

pub(super) struct Generator {
    seed: u64,
    draws: u64,
    ports: [u16; 2],
}

impl Generator {
    pub(super) fn new(seed: u64, ports: [u16; 2]) -> Self {
        Self { seed, draws: 0, ports }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.draws += 1;
        let digest = Sha256::digest(format!("{} {}", self.seed, self.draws));
        items[usize::from(digest[0]) % items.len()]
    }

    fn maybe<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        self.pick(&[true, false]).then(|| self.pick(items))
    }

    /// The first policy denies a tool at a path. Of the others, some name no tools, so that
    /// WebSockets open, and some no requests at all, so that raw bytes and packets pass.
    pub(super) fn rules(&mut self, round: usize) -> Rules {
        let mut all = NAMES.map(str::to_owned).to_vec();
        if round == 0 {
            return Rules { allows_rest: true, list: vec![Rule::denying_delete(all, "/mcp")] };
        }
        all.extend(self.ports.map(|port| port.to_string()));
        let is_plain = round % 5 == 4;
        let mut list = Vec::new();
        for _ in 0..if is_plain { 1 } else { 8 } {
            let mut services = all.clone();
            services.retain(|_| self.pick(&[true, false, false]));
            let paths = ["/mcp", "/mcp", "/admin", "/docs", "/app", "/app/admin", "/docs/org"];
            list.push(Rule {
                services,
                allows: self.pick(&[true, false]),
                tool: self
                    .maybe(&["delete", "search", "de*"])
                    .filter(|_| !is_plain && round % 3 != 2),
                method: self.maybe(&["GET", "POST", "DELETE"]).filter(|_| !is_plain),
                path: self.maybe(&paths).or(self.maybe(&paths)).filter(|_| !is_plain),
            });
        }
        list.retain(|rule| !rule.services.is_empty());
        let mut rules = Rules { allows_rest: self.pick(&[true, true, false]), list };
        while let Some(number) = rules.first_without_effect() {
            rules.list.remove(number - 1);
        }
        rules
    }

    pub(super) fn case(&mut self, route: Route, rules: &Rules) -> Case {
        let ports = self.ports;
        let service = match route {
            Route::Bridge => "mcp".to_owned(),
            Route::SecondName => "second".to_owned(),
            Route::McpConnect => self.pick(&["mcp", "mcp", "url", "second", "sdk"]).to_owned(),
            Route::Listener => self.pick(&["sdk", "sdk", "own"]).to_owned(),
            Route::Forward => self.pick(&FORWARDED).to_owned(),
            Route::PortNumber | Route::Tun => self.pick(&ports).to_string(),
            _ => self.pick(&NAMES).to_owned(),
        };
        let tool = Payload::Tool(self.pick(&["delete", "delete", "search", "other"]));
        let path = self.pick(&[&PATHS[..], &FILES[..]].concat());
        let has_tools = rules.list.iter().any(|rule| rule.tool.is_some());
        let (method, path, payload) = match (service.as_str(), self.pick(&[0, 1, 2, 3])) {
            _ if route == Route::McpConnect => ("POST", "/", tool),
            ("mcp", _) => ("POST", self.pick(&["/", "/mcp"]), tool),
            ("dir", _) => (self.pick(&["GET", "HEAD"]), self.pick(&FILES), Payload::None),
            (_, 0) => ("POST", self.pick(&["/", "/mcp", "/app/mcp"]), tool),
            (_, 1) if has_tools => (self.pick(&["POST", "POST", "PUT"]), path, tool),
            (_, 1) => ("GET", path, Payload::WebSocket),
            (_, 2) => ("POST", path, Payload::Upload),
            _ => (self.pick(&["GET", "HEAD", "POST", "DELETE"]), path, Payload::None),
        };
        Case { id: self.draws, route, service, method, path, payload }
    }
}

impl Rule {
    pub(super) fn denying_delete(services: Vec<String>, path: &'static str) -> Self {
        Self { services, allows: false, tool: Some("delete"), method: None, path: Some(path) }
    }
}

impl Rules {
    /// Finds a rule for which the policy would be refused.
    fn first_without_effect(&self) -> Option<usize> {
        let policy = policy_file::parse(&self.to_string()).unwrap();
        let warnings = policy_file::warnings(&policy, None);
        (1..=self.list.len()).find(|number| {
            let starts = ["limits", "changes"].map(|verb| format!("rule {number} {verb} nothing"));
            !policy.shadows_of(*number).is_empty()
                || warnings.iter().any(|it| starts.iter().any(|start| it.starts_with(start)))
        })
    }

    /// Returns whether a rule, read literally, denies what a target has seen at `path`. The daemon's
    /// predictions share code with its guards, so they could be wrong together.
    pub(super) fn deny(&self, case: &Case, path: &str) -> bool {
        let is_tool =
            |it: &str| case.tool().is_some_and(|tool| tool.starts_with(it.trim_end_matches('*')));
        let first = self.list.iter().find(|rule| {
            rule.services.contains(&case.service)
                && rule.tool.is_none_or(is_tool)
                && rule.method.is_none_or(|method| method == case.method)
                && rule.path.is_none_or(|it| format!("{path}/").starts_with(&format!("{it}/")))
        });
        // An earlier rule may have allowed the path for which the caller asked.
        first.is_some_and(|rule| !rule.allows && (rule.path.is_some() || path == case.path))
    }
}

/// Writes the policy file.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = |allows| if allows { "allow" } else { "deny" };
        writeln!(f, "default = '{}'\nrule = [", action(self.allows_rest))?;
        for Rule { services, allows, tool, method, path } in &self.list {
            write!(f, "{{ from = '*', to = 'tag:db', services = {services:?}, ")?;
            for (key, value) in [("tools", tool), ("methods", method), ("paths", path)] {
                if let Some(value) = value {
                    write!(f, "{key} = '{value}', ")?;
                }
            }
            writeln!(f, "action = '{}' }},", action(*allows))?;
        }
        writeln!(f, "{{ from = '*', to = '*', services = 'tun' }}]")
    }
}

impl Case {
    pub(super) fn tool(&self) -> Option<&'static str> {
        if let Payload::Tool(tool) = self.payload { Some(tool) } else { None }
    }

    /// Returns whether the caller sends a line of JSON-RPC instead of an HTTP request.
    pub(super) fn is_line(&self) -> bool {
        self.route == Route::McpConnect || (self.route == Route::Connect && self.service == "mcp")
    }

    /// Returns the text by which a target recognises it.
    pub(super) fn mark(&self) -> String {
        format!("case-{}-", self.id)
    }

    pub(super) fn line(&self) -> String {
        let meta = json!({ "io.modelcontextprotocol/protocolVersion": VERSION });
        let params =
            json!({ "name": self.tool(), "arguments": { "mark": self.mark() }, "_meta": meta });
        format!(
            "{}\n",
            json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params })
        )
    }

    /// Writes the HTTP request, with `prefix` before its path.
    pub(super) fn http(&self, host: &str, prefix: &str) -> String {
        let (headers, body) = match self.payload {
            Payload::None => (String::new(), String::new()),
            Payload::WebSocket => {
                ("connection: upgrade\r\nupgrade: websocket\r\n".to_owned(), String::new())
            }
            Payload::Upload => (
                "content-type: multipart/form-data; boundary=b\r\n".to_owned(),
                "--b\r\ncontent-disposition: form-data; name=f; filename=f\r\n\r\n\
                 a&_method=DELETE name=\"_method\"\r\n\r\nGET\r\n--b--\r\n"
                    .to_owned(),
            ),
            Payload::Tool(tool) => (
                format!(
                    "content-type: application/json\r\nmcp-protocol-version: {VERSION}\r\n\
                     mcp-method: tools/call\r\nmcp-name: {tool}\r\n"
                ),
                self.line(),
            ),
        };
        let Self { method, path, .. } = self;
        format!(
            "{method} {prefix}{path} HTTP/1.1\r\nhost: {host}\r\nx-mark: {}\r\n{headers}\
             content-length: {}\r\n\r\n{body}",
            self.mark(),
            body.len()
        )
    }
}
