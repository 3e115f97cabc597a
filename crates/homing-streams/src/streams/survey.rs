//! Adds up and names the work that a stop would cut, from the ledgers and from each stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_api::calls::Direction;
use homing_api::drain::Work;
use homing_api::streams::Protocol;
use homing_api::words;
use homing_mcp::observe::Seen;
use homing_mcp::work::{Item, Weight};
use homing_os::clock;
use homing_types::{NodeId, Service};

use super::entry::{Entry, StreamLoad};
use super::{Streams, Tables};
use crate::activity::{Explained, Load};
use crate::calls::{CallSource, PushObserver, SharedLedger, ledger_time};

/// How long idle sessions hold up a drain, since a call may have crossed the notice.
const CROSSING_TIME: Duration = Duration::from_secs(1);

/// An agent's unfinished work at one moment.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The requests, questions and tasks that a drain waits for.
    pub running: usize,
    /// The tasks and questions whose callers have gone quiet.
    pub unattended: usize,
    /// Some of both, the running ones first.
    pub named: Vec<Work>,
    /// The connections whose bytes are not read, and on which nothing seems to run.
    pub idle: usize,
    /// Some of those.
    pub named_idle: Vec<Work>,
    /// Streams without a request that have not closed yet.
    closing: usize,
    /// Open streams that were admitted during the drain, and that no unfinished work needs.
    pub(crate) optional: usize,
    names_max: usize,
}

impl Survey {
    /// Counts what a stop would cut.
    pub fn total(&self) -> usize {
        self.running + self.unattended
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.running + self.closing == 0
    }

    /// Adds HTTP requests of local programs.
    pub(crate) fn add_calls(&mut self, count: usize) {
        self.add_running(count, || work("request", false));
    }

    fn add_running(&mut self, count: usize, describe: impl Fn() -> Work) {
        for _ in 0..count.min(self.names_max.saturating_sub(self.running)) {
            self.named.insert(self.running, describe());
        }
        self.named.truncate(self.names_max);
        self.running += count;
    }

    fn add_item(&mut self, item: &Item<'_, NodeId>, service: &Service, incoming: bool) {
        let describe = || {
            let mut work = work(item.kind, incoming);
            work.peer = Some(item.channel.caller);
            work.peer_name.clone_from(&item.channel.caller_name);
            work.service = Some(service.to_string());
            work.method = item.method.map(str::to_owned);
            work.tool = item.tool.map(str::to_owned);
            work.task = item.task.map(str::to_owned);
            work.unattended = item.weight == Weight::Unattended;
            work
        };
        match item.weight {
            Weight::Awaited => self.add_running(1, describe),
            Weight::Unattended => {
                self.unattended += 1;
                if self.named.len() < self.names_max {
                    self.named.push(describe());
                }
            }
            Weight::Idle => {}
        }
    }

    fn add_stream(&mut self, StreamLoad { calls, activity, load }: &StreamLoad) {
        if activity.is_optional() {
            self.optional += load.running + load.closing;
            return;
        }
        self.closing += load.closing;
        let kind = if activity.is_http() { "request" } else { "stream" };
        self.add_running(load.running, || work_on(calls, kind));
    }

    fn add_idle(&mut self, entry: &Entry) {
        self.idle += 1;
        if self.named_idle.len() < self.names_max {
            self.named_idle.push(work_on(&entry.calls, "connection"));
        }
    }
}

fn work_on(calls: &CallSource, kind: &str) -> Work {
    Work {
        peer: Some(calls.peer),
        peer_name: calls.peer_name(),
        service: Some(calls.service.to_string()),
        ..work(kind, calls.direction == Direction::In)
    }
}

fn work(kind: &str, incoming: bool) -> Work {
    let mut work = Work::default();
    kind.clone_into(&mut work.kind);
    work.outgoing = !incoming;
    work
}

impl PushObserver for Streams {
    /// The notification does not say which service has its task, so all are told.
    fn on_push(&self, seen: &Seen) {
        let tables = self.tables();
        let hosted = tables.ledgers.iter().filter(|((_, incoming), _)| *incoming);
        let hosted: Vec<_> = hosted.map(|(_, ledger)| ledger.clone()).collect();
        drop(tables);
        for ledger in hosted {
            ledger.lock().on_push(ledger_time(), seen);
        }
    }
}

impl Streams {
    /// Surveys the work that has come in, and what has gone out with an ID below `outgoing_end`.
    pub(crate) fn survey(&self, outgoing_end: u64, names_max: usize) -> Survey {
        // This comes first, because a stream is listed before its admission ends.
        let closing = Arc::strong_count(&self.admitting) - 1;
        let mut survey = Survey { closing, names_max, ..Survey::default() };
        let tables = self.tables();
        let explained = tables.survey_ledgers(outgoing_end, &mut survey);
        let may_cross = clock::since_boot().since(tables.drain_began) < CROSSING_TIME;
        for entry in tables.open.values() {
            let mut running = 0;
            if entry.incoming || entry.id < outgoing_end {
                let explained = explained.get(&entry.id).copied().unwrap_or_default();
                let load = entry.load(explained, may_cross);
                running = load.running + explained.requests;
                survey.add_stream(&StreamLoad::of(entry, load));
            }

            // An HTTP client just connects again. Another may be in a transaction, or hold a lock.
            let is_raw = !entry.activity.is_http() && entry.bytes() != (0, 0);
            if running == 0 && is_raw && entry.is_of_user() {
                survey.add_idle(entry);
            }
        }
        for closed in tables.undelivered.values() {
            survey.add_stream(closed);
        }
        survey.add_calls(tables.calls.range(..outgoing_end).count());
        survey
    }
}

impl Streams {
    /// Describes the open streams that a change would cut, by peer, service and direction.
    pub fn describe_open(
        &self,
        is_cut: impl Fn(NodeId, &Service, Direction) -> bool,
    ) -> Vec<String> {
        let mut counts = BTreeMap::<String, usize>::new();
        for entry in self.tables().open.values().filter(|entry| entry.is_of_user()) {
            let Entry { peer, service, calls, incoming, .. } = &**entry;
            if is_cut(*peer, service, calls.direction) {
                let peer = calls.peer_name().unwrap_or_else(|| peer.fmt_short());
                let route = match incoming {
                    true => format!("from {peer} to {service}"),
                    false => format!("to {service} at {peer}"),
                };
                *counts.entry(route).or_default() += 1;
            }
        }
        let describe = |(route, count)| format!("{} {route}", words::count(count, "connection"));
        counts.into_iter().map(describe).collect()
    }
}

impl Tables {
    /// Returns the ledger for a new stream. A ledger lasts while it has a listener or a stream.
    pub(super) fn ledger(&mut self, service: &Service, incoming: bool) -> SharedLedger {
        let key = (service.clone(), incoming);
        if !self.ledgers.contains_key(&key) {
            self.ledgers.retain(|(service, _), ledger| {
                self.listeners.contains_key(service) || Arc::strong_count(ledger) > 1
            });
        }
        self.ledgers.entry(key).or_default().clone()
    }

    /// Adds the work of MCP and A2A, and returns which of each stream's requests that explains.
    fn survey_ledgers(&self, outgoing_end: u64, survey: &mut Survey) -> BTreeMap<u64, Explained> {
        let now = ledger_time();
        let mut explained = BTreeMap::<u64, Explained>::new();
        for ((service, incoming), ledger) in &self.ledgers {
            let is_due = |stream: u64| *incoming || stream < outgoing_end;
            let is_optional = |stream: u64| {
                self.open.get(&stream).is_some_and(|entry| entry.activity.is_optional())
            };
            // Removing a service has already cut its tasks off.
            let is_offered = !incoming || self.listeners.contains_key(service);

            let ledger = ledger.lock();
            let delivering = ledger.delivering(now);
            survey.closing += delivering.filter(|id| is_due(*id) && !is_optional(*id)).count();

            for item in ledger.unfinished(now) {
                let stream = item.channel.stream;
                let counts = if item.is_on_channel { !is_optional(stream) } else { is_offered };
                if !counts || !is_due(stream) {
                    continue;
                }
                if item.is_on_channel {
                    let of_stream = explained.entry(stream).or_default();
                    of_stream.requests += 1;
                    of_stream.has_idle |= item.weight == Weight::Idle;
                }
                survey.add_item(&item, service, *incoming);
            }
        }

        explained
    }
}

impl Entry {
    /// Returns whether the stream is open, and belongs to a user's program rather than to Homing.
    fn is_of_user(&self) -> bool {
        let service = &self.service;
        let is_built_in =
            service.is_reserved() || service.is_console() || service.is_for_all_trusted();
        !is_built_in && self.end.lock().is_none()
    }

    fn load(&self, explained: Explained, may_cross: bool) -> Load {
        // The gateway's requests count as calls, and a console's page polls while it is open.
        let is_exempt =
            if self.activity.is_http() { !self.incoming } else { self.service.is_console() };
        if is_exempt || self.end.lock().is_some() {
            return Load::default();
        }
        // Unlike QUIC, a lane holds its last bytes until the peer's program reads them. The quiet
        // period begins only after that.
        if self.switch.upgrade().is_some_and(|switch| switch.is_delivering()) {
            self.activity.touch();
            return Load { running: 1, closing: 0 };
        }
        let takes_turns = !matches!(self.protocol, Protocol::Datagrams | Protocol::Sessions)
            && self.service.as_str() != Service::TUN;
        self.activity.load(takes_turns, explained, may_cross)
    }
}
