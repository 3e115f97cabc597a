//! Tests the files in `packaging/monitoring` with a real Prometheus, and the export of spans.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use homing_testing::swtpm::program;
use homing_testing::{ReservedPort, WAIT_LIMIT, skip, until};
use serde_json::{Value, json};

use crate::flow::python::{self, python, script};
use crate::support::{Finished, Home, Running, establish_trust, finished, relay};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

#[test]
fn prometheus_scrapes_daemons_answers_the_dashboard_and_alerts_on_denied_calls() {
    if ["prometheus", "promtool"].iter().any(|name| program(name).is_none()) {
        return skip("monitoring", "Prometheus is missing");
    }
    let rules = promtool(&["test", "rules", &format!("{FILES}/alerts_test.yml")]);
    assert_eq!(rules.code, 0, "{rules:?}");

    let ports = [ReservedPort::any(), ReservedPort::any()];
    let targets = ports.each_ref().map(|port| port.address().to_string());
    let listen = |index: usize| [("HOMING_METRICS_LISTEN", targets[index].as_str())];
    let pair = Pair::new(&listen(0), &listen(1));
    pair.b.json(&["fleet", "create", "research"]);
    pair.b.json(&["fleet", "invite", "research"]);
    pair.get("/", "");
    let prometheus = Prometheus::start(&pair.a, &targets);
    prometheus.until("sum(up)", "=> 2 @");
    prometheus.until(r#"homing_calls_total{service="web",kind="http",outcome="ok"} > 0"#, "\"in\"");
    prometheus.until("sum(homing_gateway_requests_total) > bool 0", "=> 1 @");
    prometheus.until("homing_fleet_members", "=> 1 @");
    // The founder has an invitation too.
    prometheus.until("count(homing_fleet_invitation_end_timestamp_seconds > time())", "=> 2 @");
    // A healthy new agent has only informational items.
    prometheus
        .until(r#"absent(homing_health_active{severity!="info"}) * absent(ALERTS)"#, "=> 1 @");

    let read = |name: &str| std::fs::read_to_string(format!("{FILES}/{name}")).unwrap();
    let (dashboard, metrics) = (read("dashboard.json"), pair.b.run(&["metrics"]).stdout);
    let everything = read("alerts.yml") + &dashboard;
    let words = everything.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("homing_") || word.starts_with("process_")) {
        let family = name.trim_suffix("_bucket");
        assert!(metrics.contains(&format!("\n# TYPE {family} ")), "{name} does not exist");
    }
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        let query = query.replace("$instance", ".*").replace("$kind", ".*");
        let answer = prometheus.query(&query.replace("$direction", "in"));
        assert_eq!(answer.code, 0, "{query}: {answer:?}");
    }

    pair.a.until_error(&["connect", "b", "payroll"], "scope_denied");
    prometheus.until(r#"ALERTS{alertstate="firing"}"#, "HomingCallsDenied");
}

#[test]
fn both_sides_export_spans_of_the_callers_trace() {
    let receiver = Recorder::start();
    let url = format!("http://{}", receiver.address);
    let secret = ("HOMING_OTLP_HEADERS", "x-api-key=hunter2");
    let settings = [("HOMING_OTLP_ENDPOINT", url.as_str()), secret];
    let pair = Pair::new(&settings, &settings);
    for command in [&["config", "list"][..], &["api", "/v1/config"]] {
        let shown = pair.b.run(command).stdout;
        assert!(shown.contains("otlp.headers") && !shown.contains("hunter2"), "{shown}");
    }

    pair.get("/unsampled", &format!("traceparent: 00-{TRACE}-{PARENT}-00\r\n"));
    pair.get("/page?token=classified", &format!("traceparent: 00-{TRACE}-{PARENT}-01\r\n"));
    // The stop comes before a batch is due, unless the machine is slow.
    pair.b.json(&["down"]);
    let find = |kind: u8| {
        let mut spans = receiver.spans().into_iter();
        spans.find(|span| span["kind"] == kind && span.to_string().contains("\"/page\""))
    };
    let (server, client) = (until("a server span", || find(2)), until("a client span", || find(3)));
    for span in [&server, &client] {
        assert_eq!(span["name"], "GET web");
        assert_eq!(span["traceId"], TRACE);
        assert_eq!(span["parentSpanId"], PARENT);
    }
    let forwarded = format!("00-{TRACE}-{}-01", server["spanId"].as_str().unwrap());
    assert!(pair.web.requests().iter().any(|(head, _)| head.contains(&forwarded)));
    let requests = receiver.requests();
    for (head, body) in &requests {
        assert!(head.starts_with("POST /v1/traces ") && head.contains("x-api-key: hunter2"));
        assert!(!body.contains("classified") && !body.contains("unsampled"), "{body}");
    }

    let Some(python) = python() else { return python::skip("OTLP's definitions") };
    let (file, bodies) = (pair.a.path("spans.jsonl"), requests.into_iter().map(|(_, b)| b + "\n"));
    std::fs::write(&file, bodies.collect::<String>()).unwrap();
    let done =
        finished(Command::new(python).arg(script("otlp_check.py")).arg(file).output().unwrap());
    assert!(done.code == 0 && done.stdout.contains("GET web"), "{done:?}");
}

#[test]
fn only_the_setting_turns_spans_on_and_a_dead_receiver_is_reported() {
    let (inherited, dead) = (Recorder::start(), ReservedPort::any());
    let urls = [inherited.address, dead.address()].map(|address| format!("http://{address}"));
    let [a, b] = [("OTEL_EXPORTER_OTLP_ENDPOINT", &*urls[0]), ("HOMING_OTLP_ENDPOINT", &*urls[1])];
    let pair = Pair::new(&[a], &[b]);
    pair.get("/", "");
    pair.b.until_json(&["status"], |status| status["health"].to_string().contains("otlp_failed"));
    pair.get("/", "");
    pair.a.json(&["down"]);
    assert_eq!(inherited.requests(), []);
}

/// The agent `a`, which may call only the service `web` of the agent `b`.
struct Pair {
    a: Home,
    b: Home,
    web: Recorder,
    _relay: Home,
}

impl Pair {
    /// Starts each agent with its own variables.
    fn new(of_a: &[(&'static str, &str)], of_b: &[(&'static str, &str)]) -> Self {
        let ((relay, url), web) = (relay(), Recorder::start());
        let [a, b] = [("a", of_a), ("b", of_b)].map(|(name, variables)| {
            let mut home = Home::new();
            home.variables.extend(variables.iter().map(|(name, value)| (*name, (*value).into())));
            home.variables.push(("HOMING_GATEWAY_LISTEN", "127.0.0.1:0".into()));
            home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", &url]);
            home
        });
        b.json(&["expose", &web.address.to_string(), "--name", "web", "--http"]);
        establish_trust(&a, &b, "b");
        b.json(&["approve", "a", "--allow", "web"]);
        Self { a, b, web, _relay: relay }
    }

    /// Gets a page of `web` through the gateway of `a`.
    fn get(&self, path: &str, headers: &str) {
        let info = self.a.json(&["info"]);
        let gateway = info["gateway"]["listen"].as_str().unwrap();
        let head = format!("GET /@b/web{path} HTTP/1.1\r\nHost: {gateway}\r\n{headers}");
        until("the page is served", || {
            let (mut stream, mut response) = (TcpStream::connect(gateway).unwrap(), String::new());
            stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
            write!(stream, "{head}Connection: close\r\n\r\n").unwrap();
            stream.read_to_string(&mut response).unwrap();
            if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
        });
    }
}

/// An HTTP server that accepts every request, and remembers its head and body.
struct Recorder {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<(String, String)>>>,
}

impl Recorder {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let recorder = Self { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = recorder.requests.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let requests = requests.clone();
                std::thread::spawn(move || Self::answer(&stream, &requests));
            }
        });
        recorder
    }

    fn answer(mut stream: &TcpStream, requests: &Mutex<Vec<(String, String)>>) -> io::Result<()> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        requests.lock().unwrap().push((head, String::from_utf8(body).unwrap()));
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")
    }

    fn requests(&self) -> Vec<(String, String)> {
        self.requests.lock().unwrap().clone()
    }

    fn spans(&self) -> Vec<Value> {
        let spans = |(_, body): (String, String)| {
            let request: Value = serde_json::from_str(&body).unwrap();
            request["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array().unwrap().clone()
        };
        self.requests().into_iter().flat_map(spans).collect()
    }
}

/// A Prometheus server with the alert rules, which scrapes every second.
struct Prometheus {
    _process: Running,
    port: ReservedPort,
}

impl Prometheus {
    fn start(home: &Home, targets: &[String]) -> Self {
        // JSON is valid YAML.
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [format!("{FILES}/alerts.yml")],
            "scrape_configs": [{ "job_name": "homing", "static_configs": [{ "targets": targets }] }],
        });
        let (port, file) = (ReservedPort::any(), home.path("prometheus.yml"));
        std::fs::write(&file, config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!("--storage.tsdb.path={}", home.path("prometheus").display()));
        command.arg(format!("--web.listen-address={}", port.address()));
        command.arg("--log.level=error").stdin(Stdio::null());
        Self { _process: Running(command.spawn().unwrap()), port }
    }

    fn query(&self, query: &str) -> Finished {
        promtool(&["query", "instant", &format!("http://{}", self.port.address()), query])
    }

    /// Waits until the result of a query contains `text`.
    fn until(&self, query: &str, text: &str) {
        until(query, || match self.query(query) {
            done if done.stdout.contains(text) => Ok(()),
            done => Err(done),
        });
    }
}

fn promtool(args: &[&str]) -> Finished {
    finished(Command::new("promtool").args(args).output().unwrap())
}
