//! What the peers send to the worker, and the messages that the worker has read.

use std::collections::BTreeSet;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Agent;
use homing_testing::load::{Call, Load};
use homing_testing::web::Client;
use serde_json::{Value, json};

use crate::members::{Caller, wait};
use crate::world::until;

pub(super) const WORKER: &str = "worker.lab";
pub(super) const WORK: &str = "/@worker.lab/web/work";
const HOLD: &str = "/@worker.lab/web/hold";
const MCP: &str = "/@worker.lab/mcp/";

/// Fifteen callers at this interval leave a debug build on two cores some room.
const CALL_INTERVAL: Duration = Duration::from_millis(200);
const MESSAGE_INTERVAL: Duration = Duration::from_millis(500);

/// Each peer's GET requests, POST requests, tool calls and messages.
pub(super) struct Traffic {
    calls: Load,
    messages: Load,
}

impl Traffic {
    pub(super) fn start(peers: &[Caller], day: usize) -> Self {
        let (mut calls, mut messages) = (Load::every(CALL_INTERVAL), Load::every(MESSAGE_INTERVAL));
        for peer in peers {
            let name = |kind: &str| format!("day{day}-{}-{kind}", peer.agent().name());
            let [mut get, mut post, mut mcp] = std::array::from_fn(|_| peer.client());
            calls.add(&name("get"), move |_| get.get(WORK));
            calls.add(&name("post"), move |id| post.post(WORK, id));
            calls.add(&name("mcp"), move |id| mcp.call_tool(MCP, id));
            let mut api = Client::of_daemon(peer.agent().home());
            messages.add(&name("message"), move |id| {
                api.post("/v1/messages", &json!({ "peer": WORKER, "text": id }).to_string())
            });
        }
        Self { calls, messages }
    }

    /// Waits until `server` has answered a new call of every caller.
    pub(super) fn until_answered_by(&self, server: &str) -> Result<()> {
        let now = Instant::now();
        wait(&format!("every caller reaches {server}"), || {
            self.calls.each_has(|call| call.began > now && call.server() == Some(server))
        })
    }

    /// Returns the calls and the attempts to send a message.
    pub(super) fn finish(self) -> (Vec<Call>, Vec<Call>) {
        (self.calls.finish(), self.messages.finish())
    }
}

/// Starts a POST that runs until the server releases it.
pub(super) fn hold(peer: &Caller, id: &str) -> JoinHandle<Result<String, String>> {
    let (mut client, id) = (peer.client(), id.to_owned());
    thread::spawn(move || client.post(HOLD, &id))
}

/// Sends one message from each peer, waits for the acknowledgements, and returns the texts.
pub(super) fn leave_messages(peers: &[Caller], day: usize) -> Result<Vec<String>> {
    let send = |peer: &Caller| {
        let text = format!("day{day}-{}-unread", peer.agent().name());
        let sent = peer.agent().json(&["send", WORKER, &text, "--wait", "--timeout", "100s"])?;
        ensure!(sent["state"] == "delivered", "{sent}");
        Ok(text)
    };
    peers.iter().map(send).collect()
}

/// The texts that the worker has read on any of its hosts.
#[derive(Default)]
pub(super) struct Inbox {
    texts: BTreeSet<String>,
}

impl Inbox {
    /// Reads the unread messages, and returns how many of them had been read before.
    pub(super) fn read(&mut self, worker: &Agent) -> Result<usize> {
        let done = worker.run(&["recv", "--json"])?;
        ensure!(done.ok(), "homing recv: {}", done.describe());
        let mut again = 0;
        for line in done.stdout.lines() {
            let message: Value = serde_json::from_str(line)?;
            let text = message["text"].as_str().with_context(|| format!("text in {line}"))?;
            again += usize::from(!self.texts.insert(text.to_owned()));
        }
        Ok(again)
    }

    /// Works like [`Self::read`], and goes on until all of `wanted` have been read.
    pub(super) fn read_until_it_has(&mut self, worker: &Agent, wanted: &[String]) -> Result<usize> {
        let mut again = 0;
        let read = until("every message is read", || {
            again += self.read(worker)?;
            Ok(wanted.iter().all(|text| self.texts.contains(text)))
        });
        let lost: Vec<_> = wanted.iter().filter(|text| !self.texts.contains(*text)).collect();
        read.with_context(|| format!("lost: {lost:?}"))?;
        Ok(again)
    }
}
