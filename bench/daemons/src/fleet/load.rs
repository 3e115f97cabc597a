//! Web servers behind members, and clients that POST through their gateways.
//!
//! `bench/fleet/load.py` does the work. The standard library cannot open a socket in another
//! namespace, and a process for each host would take the processors from the daemons.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::hosts::{Member, until};
use super::results::{Row, figure, maximum, median};
use super::script::Script;

const WEB_PORT: u16 = 8080;

/// A process with servers or clients. It does one thing at a time, apart from serving.
pub struct Load(Script);

/// What one client does on its connection. Times are in seconds.
#[derive(Clone)]
pub struct Plan {
    pub namespace: PathBuf,
    pub path: String,
    pub calls: usize,
    /// The wait before the first call.
    pub delay: f64,
    /// The wait before each further call.
    pub pause: f64,
    /// How long the client waits for an answer, and for how long it begins new calls.
    pub patience: f64,
}

/// A finished call. Times are in seconds since 1970.
pub struct Call {
    pub began: f64,
    pub ended: f64,
    /// The host that answered, or the status and the error code.
    pub outcome: Result<String, String>,
}

impl Load {
    pub fn start() -> Result<Self> {
        let mut load = Self(Script::start("bench/fleet/load.py", &[])?);
        // Waiting for an answer keeps Python's start out of the measurement.
        load.held()?;
        Ok(load)
    }

    /// Gives each member the service `web`, which answers with `status`.
    pub fn serve(&mut self, members: &[Member], status: u16) -> Result<()> {
        for Member { daemon, host, .. } in members {
            let server = json!({
                "namespace": host.namespace.path(),
                "port": WEB_PORT,
                "name": host.name,
                "status": status,
            });
            self.ask("serve", &server)?;
            daemon.json(&["expose", &WEB_PORT.to_string(), "--name", "web", "--http"])?;
        }
        Ok(())
    }

    /// Returns how many requests for `hold` are open at the servers.
    pub fn held(&mut self) -> Result<usize> {
        Ok(self.ask("held", &Value::Null)?.as_u64().context("expected a count")? as usize)
    }

    /// Lets the servers answer all requests for `hold`, including later ones.
    pub fn release(&mut self) -> Result<()> {
        self.ask("release", &Value::Null).map(drop)
    }

    /// Runs all clients at once, and returns their calls in the order of the plans.
    pub fn call(&mut self, plans: &[Plan]) -> Result<Vec<Call>> {
        self.begin(plans)?;
        self.finish()
    }

    /// Calls `server` until it answers.
    pub fn warm_up(&mut self, caller: &Member, server: &Member) -> Result<()> {
        let plans = [Plan::new(caller, &server.full_name(), "")];
        let answer = until(|| self.call(&plans)?.remove(0).outcome.map_err(anyhow::Error::msg));
        answer.map(drop).context("making a first call")
    }

    /// Starts the clients. The next use must be [`Self::finish`].
    pub fn begin(&mut self, plans: &[Plan]) -> Result<()> {
        self.send("call", &plans.iter().map(Plan::json).collect())
    }

    pub fn finish(&mut self) -> Result<Vec<Call>> {
        let answer = self.receive()?;
        let calls = answer.as_array().and_then(|calls| calls.iter().map(Call::parse).collect());
        calls.context("expected a list of calls")
    }

    fn ask(&mut self, command: &str, argument: &Value) -> Result<Value> {
        self.send(command, argument)?;
        self.receive()
    }

    fn send(&mut self, command: &str, argument: &Value) -> Result<()> {
        self.0.write(&format!("[\"{command}\", {argument}]\n"))
    }

    fn receive(&mut self) -> Result<Value> {
        serde_json::from_str(&self.0.read_line()?).context("the load generator has stopped")
    }
}

impl Plan {
    /// Plans one call. `work` is empty, the seconds that the server takes, or `hold`.
    pub fn new(from: &Member, peer: &str, work: &str) -> Self {
        let namespace = from.host.namespace.path();
        let path = format!("/@{peer}/web/{work}");
        Self { namespace, path, calls: 1, delay: 0.0, pause: 0.0, patience: 60.0 }
    }

    fn json(&self) -> Value {
        json!({
            "namespace": self.namespace,
            "path": self.path,
            "calls": self.calls,
            "delay": self.delay,
            "pause": self.pause,
            "patience": self.patience,
        })
    }
}

impl Call {
    fn parse(call: &Value) -> Option<Self> {
        let outcome = match call["server"].as_str() {
            Some(server) => Ok(server.to_owned()),
            None => Err(call["error"].as_str()?.to_owned()),
        };
        Some(Self { began: call["began"].as_f64()?, ended: call["ended"].as_f64()?, outcome })
    }
}

/// Returns the seconds that each call took.
pub fn durations(calls: &[Call]) -> Vec<f64> {
    calls.iter().map(|call| call.ended - call.began).collect()
}

pub fn failures(calls: &[Call]) -> usize {
    calls.iter().filter(|call| call.outcome.is_err()).count()
}

/// Counts how often each text occurs.
pub fn tally(texts: Vec<&String>) -> BTreeMap<&String, usize> {
    let mut counts = BTreeMap::new();
    for text in texts {
        *counts.entry(text).or_default() += 1;
    }
    counts
}

/// Appends the calls' number, times and failures to `row`.
pub fn with_calls(mut row: Row, calls: &[Call]) -> Row {
    let errors = tally(calls.iter().filter_map(|call| call.outcome.as_ref().err()).collect());
    row.extend([
        ("calls", json!(calls.len())),
        ("median_s", figure(median(&durations(calls)))),
        ("slowest_s", figure(maximum(&durations(calls)))),
        ("failed", json!(failures(calls))),
        ("errors", json!(errors)),
    ]);
    row
}
