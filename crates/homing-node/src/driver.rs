//! The only file that performs the core's outputs.
//!
//! ```text
//! loop: drain outputs in order → wait for a request, an event, the disk or the deadline
//! ```
//! Nothing else is awaited. Writes go to a [`WriteQueue`], which holds the outputs that depend on
//! them while `disk` commits. Requests and peers take turns, and expired deadlines are served after
//! every input. Only a damaged database ends the loop.

mod disk;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_audit::attestation::Verifier;
use homing_audit::audit::AuditLog;
use homing_audit::audit::history::exchange::Exchange;
use homing_content::message_state::MessageState;
use homing_control::agent::{Reply, Request};
use homing_control::decisions::{Decisions, Question};
use homing_control::events::Events;
use homing_control::network_health;
use homing_core::audit::SignedNote;
use homing_core::io::{
    AttestationRequest, Event, FleetChange, FleetCommand, FleetEvent, LinkId, LogEvent, LogRequest,
    MessageCommand, PortEvent, RequestId, StorageFault,
};
use homing_core::writes::{Held, Wait, WriteQueue, reply_wait};
use homing_core::{Agent, Answer, Command, Failure, Input, Message, Output, Write};
use homing_home::health::Health;
use homing_home::store::{Store, StoreError, remedy};
use homing_monitoring::Monitoring;
use homing_os::clock::Clock;
use homing_os::opaque::Opaque;
use homing_relay::role::RelayRole;
use homing_streams::drain::Drain;
use homing_streams::streams::Streams;
use homing_transport::{Transport, TransportEvent, Via};
use homing_types::{Mono, Record};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tracing::{debug, error, info, warn};

use crate::node::Shared;
use disk::{Disk, Round, WaitingTask};
use watches::Watches;

/// A caller that is waiting for the result of a command.
struct PendingReply {
    sender: oneshot::Sender<Result<Answer, Failure>>,
    /// How a success waits for the disk, if it does.
    wait: Option<Wait>,
    /// What the answer is published under.
    question: Option<Question>,
    /// Whether the command may remove the cause of a health item.
    needs_review: bool,
}

impl PendingReply {
    fn new(
        command: &Command,
        agent: &Agent,
        sender: oneshot::Sender<Result<Answer, Failure>>,
    ) -> Self {
        let wait = reply_wait(command, agent);
        // A review goes through all pinned names, which is too much for every message.
        let is_mail = matches!(command, Command::Send { .. } | Command::Messages(_));
        let needs_review = wait.is_some() && !is_mail;
        Self { sender, wait, question: Question::of(command), needs_review }
    }
}

/// The event loop that connects the core to the store and the network.
pub(crate) struct Driver {
    pub(crate) agent: Agent,
    clock: Clock,
    decisions: Opaque<Decisions>,
    writes: WriteQueue,
    disk: Disk,
    transport: Transport,
    streams: Arc<Streams>,
    drain: Arc<Drain>,
    events: Arc<Events>,
    health: Arc<Health>,
    message_state: Arc<MessageState>,
    verifier: Arc<Verifier>,
    audit: Arc<AuditLog>,
    keepers: Arc<Exchange>,
    lan: homing_discovery::lan::Lan,
    pointers: Arc<homing_discovery::pointers::Pointers>,
    pub(crate) relay: Option<Arc<RelayRole>>,
    pub(crate) monitoring: Arc<Monitoring>,
    replies: BTreeMap<RequestId, PendingReply>,
    next_request: u64,
    stopping: bool,
    /// Since when the transport's queue has not been empty.
    backlog_since: Option<Mono>,
    /// Changes that wait to learn from the next commit whether the store works again.
    postponed: Vec<(Command, PendingReply)>,
    watches: Watches,
    /// Broadcasts the records received through gossip.
    gossiped: broadcast::Sender<Record>,
    registry_messages: broadcast::Sender<(homing_types::NodeId, Vec<u8>)>,
    fleet_activity: watch::Sender<()>,
    replicas_changed: watch::Sender<()>,
}

/// How many records a subscriber may fall behind before it must reread the table.
pub(crate) const GOSSIPED_MAX: usize = 4_096;
/// The messages of up to 64 KiB that may wait for the registry. A sender repeats what is lost.
pub(crate) const REGISTRY_MESSAGES_MAX: usize = 256;
/// How long the transport's queue may stay filled before a peer's answer could be stuck in it.
const BACKLOG_AGE_MAX: Duration = Duration::from_millis(250);
/// How often a relay checks its record against the wall clock, whose jumps wake no timer. Nobody
/// links to a relay whose record has expired, so no input would wake it either.
const RELAY_RECORD_CHECK: Duration = Duration::from_secs(2);

impl Driver {
    pub(crate) fn new(agent: Agent, store: Store, audit: Arc<AuditLog>, node: &Shared) -> Self {
        let mut driver = Self {
            agent,
            clock: node.clock,
            decisions: node.agent.decisions.clone(),
            writes: WriteQueue::default(),
            disk: Disk::new(store, audit.clone()),
            transport: node.transport.clone(),
            streams: node.streams.clone(),
            drain: node.drain.clone(),
            events: node.events.clone(),
            health: node.health.clone(),
            message_state: node.message_state.clone(),
            verifier: node.attester.verifier.clone(),
            audit,
            keepers: node.history.exchange.clone(),
            lan: node.lan.clone(),
            pointers: node.pointers.clone(),
            relay: node.relay.clone(),
            monitoring: node.monitoring.clone(),
            replies: BTreeMap::new(),
            next_request: 0,
            stopping: false,
            backlog_since: None,
            postponed: Vec::new(),
            watches: Watches::new(node),
            gossiped: node.gossiped.clone(),
            registry_messages: node.registry_messages.clone(),
            fleet_activity: node.dialer.fleet_activity.clone(),
            replicas_changed: node.dialer.replicas_changed.clone(),
        };

        // If the audit log is open already, the core hears of that before any other input.
        driver.on_log(driver.audit.opened());
        driver
    }

    /// Gives the agent a command before the driver runs. The outputs stay queued until then.
    pub(crate) fn submit(&mut self, command: Command) -> Reply {
        let (sender, reply) = oneshot::channel();
        let pending = PendingReply::new(&command, &self.agent, sender);
        self.command(command, Some(pending));
        reply
    }

    /// Runs until the agent stops, all handles are dropped, or the database is damaged.
    pub(crate) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Request>,
        mut wire: mpsc::Receiver<TransportEvent>,
    ) -> Result<(), StoreError> {
        let ended = self.turn(&mut requests, &mut wire).await;
        if let Err(failure) = &ended {
            error!(
                error = homing_types::with_causes(failure),
                "the database is unusable; stopping"
            );
            self.health.raise("store_failed", failure.to_string());
        }
        self.decisions.clear();
        self.streams.end_all();
        self.transport.close().await;
        ended
    }

    async fn turn(
        &mut self,
        requests: &mut mpsc::Receiver<Request>,
        wire: &mut mpsc::Receiver<TransportEvent>,
    ) -> Result<(), StoreError> {
        let mut head = self.audit.head();
        loop {
            // Outputs come first, because the agent may have queued some before the driver ran.
            self.watches.save(&self.agent, &mut self.disk);
            self.perform_all();
            if self.stopping {
                return self.flush().await;
            }
            self.advance_disk();

            self.backlog_since =
                (!wire.is_empty()).then(|| self.backlog_since.unwrap_or_else(|| self.clock.mono()));
            let check = self.relay.is_some().then(|| self.clock.mono().after(RELAY_RECORD_CHECK));
            let deadline = [self.agent.next_wakeup(), self.writes.deadline(), check]
                .into_iter()
                .flatten()
                .min();

            // The choice among those that are ready is random, so that none can starve another.
            tokio::select! {
                request = requests.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => self.command(Command::Stop, None),
                },
                Ok(()) = head.changed() => self.on_head(&mut head),
                Some(event) = wire.recv() => {
                    // The core must see its own log's head before peers refer to it.
                    if head.has_changed().unwrap_or(false) {
                        self.on_head(&mut head);
                    }
                    self.on_event(event);
                }
                round = self.disk.finished() => self.on_round(round)?,
                () = self.clock.until(deadline) => {}
            }

            // Deadlines are served after every input, so that a busy driver does not miss them.
            self.wake();
            self.watches.sample(self.clock.now(), &self.agent);
        }
    }

    /// Handles an expired deadline, or a relay's expired record.
    fn wake(&mut self) {
        let now = self.clock.now();
        let is_outdated = self.relay.is_some()
            && self.agent.own_record().is_some_and(|record| record.check_lifetime(now).is_err());
        if is_outdated || self.agent.next_wakeup().is_some_and(|deadline| deadline <= now.mono) {
            self.handle(Input::Wakeup);
        }
    }

    fn on_request(&mut self, request: Request) {
        let (command, sender) = match request {
            Request::Command(command, sender) => (command, sender),
            Request::Saved(subject, reader) => {
                return self.writes.notify(&subject, Box::new(WaitingTask(reader)));
            }
            Request::Query(query) => {
                self.watches.review(self.clock.now(), &self.agent);
                return query(&self.agent);
            }
        };
        let reply = PendingReply::new(&command, &self.agent, sender);
        // A revocation or removal must lock the peer out even if it cannot be saved yet.
        let is_refusable = reply.wait == Some(Wait::UntilSaved)
            && !matches!(
                command,
                Command::Revoke { .. } | Command::Fleet(FleetCommand::Publish(_))
            );
        if is_refusable && self.writes.lasting_fault(self.clock.mono()).is_some() {
            self.postponed.push((command, reply));
        } else {
            self.command(command, Some(reply));
        }
    }

    fn command(&mut self, command: Command, reply: Option<PendingReply>) {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.stopping |= matches!(command, Command::Stop);
        if let Some(reply) = reply {
            self.replies.insert(request, reply);
        }
        self.handle(Input::Command { request, command });
    }

    fn handle(&mut self, input: Input) {
        self.decisions.before_input(&input);
        let now = self.clock.now();
        // Any input serves the deadlines that have passed, so this has to come before each.
        if self.backlog_since.is_some_and(|since| now.mono.since(since) >= BACKLOG_AGE_MAX)
            || (self.relay.is_some() && self.transport.is_own_relay_behind())
        {
            self.agent.note_backlog(now);
        }
        self.agent.handle(now, input);
    }

    fn on_head(&mut self, head: &mut watch::Receiver<Option<SignedNote>>) {
        let note = head.borrow_and_update().clone();
        self.on_log(self.audit.opened());
        self.on_log(note.map(LogEvent::Head));
    }

    fn on_log(&mut self, event: Option<LogEvent>) {
        if let Some(event) = event {
            self.handle(Input::Audit(Box::new(event)));
        }
    }

    fn on_event(&mut self, event: TransportEvent) {
        match event {
            TransportEvent::Input(input) => {
                // The core takes the input, so note first what has to follow it.
                let reachability = matches!(input, Input::Endpoint(_));
                let link = if let Input::LinkUp(up) = &input { Some(up.link) } else { None };
                if may_change_fleets(&input) {
                    self.fleet_activity.send_replace(());
                }

                self.handle(input);
                if let Some(link) = link {
                    self.report_path(link);
                }
                if reachability {
                    network_health::update(&self.health, &self.transport.network_state());
                    self.introduce();
                }
            }
            TransportEvent::Stream(stream) => self.streams.on_incoming(stream),
            TransportEvent::RelayDown { relay, error } => {
                warn!(relay = %relay.authority(), %error, "relay is not responding");
                network_health::update(&self.health, &self.transport.network_state());
                self.events.relay(&relay, Some(&error));
            }
            TransportEvent::RelayUp { relay } => {
                info!(relay = %relay.authority(), "relay is reachable");
                network_health::update(&self.health, &self.transport.network_state());
                self.events.relay(&relay, None);
            }
            TransportEvent::PathChanged { link } => self.on_path(link),
            TransportEvent::NetworkChanged => self.command(Command::NetworkChanged, None),
        }
    }

    /// Tells the core whether a link is relayed.
    fn report_path(&mut self, link: LinkId) {
        let Some(path) = self.transport.path(link) else { return };
        let relayed = matches!(path.via, Via::Relay(_));
        let event = Input::Ports(PortEvent::Relayed { link, relayed });
        self.handle(event);
    }

    fn on_path(&mut self, link: LinkId) {
        self.report_path(link);
        let peer =
            self.agent.peer_on(link).and_then(|p| self.agent.listed_peer(self.clock.now(), p));
        if let (Some(peer), Some(path)) = (&peer, self.transport.path(link)) {
            self.events.path(peer, &path);
        }
    }

    /// Performs the core's outputs, except for those that must wait for a write.
    fn perform_all(&mut self) {
        while let Some(output) = self.agent.poll_output() {
            self.decisions.before_output(&output);
            let mut wait = None;
            match &output {
                Output::Reply { request, .. } => {
                    wait = self.replies.get(request).and_then(|reply| reply.wait);
                }
                Output::Notify(event) => self.on_notice(event),
                _ => {}
            }
            if let Some(output) = self.writes.filter(output, wait) {
                self.perform(output);
            }
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Persist(batch) => {
                if batch.iter().any(|write| matches!(write, Write::Fleet(_))) {
                    self.fleet_activity.send_replace(());
                }
                self.writes.add(self.clock.mono(), batch);
            }
            Output::Dial { dial, target } if self.agent.is_for_streams(dial) => {
                self.transport.dial_for_streams(dial, target)
            }
            Output::Dial { dial, target } => self.transport.dial(dial, target),
            Output::Send { link, message } => self.transport.send(link, &message),
            Output::Close { link, reason } => self.transport.close_link(link, reason),
            Output::Sever { peer } => {
                self.streams.sever(peer);
                self.transport.sever(&self.transport.endpoints_of(peer));
            }
            Output::Confine { peer, scope } => self.streams.confine(peer, scope),
            Output::Admit { endpoint, peer } => self.transport.admit(endpoint, peer),
            Output::Expel { endpoint } => self.transport.expel(endpoint),
            Output::Reply { request, answer } => self.reply(request, answer),
            Output::Notify(event) => self.announce(&event),
            // Most nodes have no subscriber.
            Output::Heard { record, .. } => drop(self.gossiped.send(*record)),
            Output::Registry { peer, message } => {
                drop(self.registry_messages.send((peer, message)))
            }
            Output::FleetRelays(relays) => self.transport.set_fleet_relays(relays),
            Output::DialBack { link, address, endpoint } => {
                self.transport.dial_back(link, address, endpoint)
            }
            Output::RelayCrowd(crowd) => self.transport.set_relay_crowd(crowd),
            Output::ConfiguredRelays(relays) => self.transport.set_configured_relays(relays),
            Output::Lan(request) => self.lan.perform(request),
            Output::FetchPointer { peer, key } => self.pointers.request(peer, key),
            Output::ReplicasChanged => self.replicas_changed.send_replace(()),
            Output::PermitsChanged { peer } => {
                self.streams.refresh_permits(self.clock.now(), &self.agent, peer)
            }
            Output::Ports(request) => self.transport.ports(request),
            Output::Attestation(AttestationRequest::Challenge(challenge)) => {
                self.verifier.spawn_challenge(challenge)
            }
            Output::Attestation(AttestationRequest::Enforce { peer }) => {
                self.streams.enforce_evidence(self.clock.now(), &self.agent, peer)
            }
            Output::AuditLog(request @ LogRequest::Prove { .. }) => {
                let audit = self.audit.clone();
                self.disk.add_job(Box::new(move || audit.perform(request)));
            }
            Output::AuditLog(request) => self.on_log(self.audit.perform(request)),
            Output::Keeper { link, peer, message } => self.keepers.on_message(link, peer, *message),
            Output::LinkReplaced(peer) => self.keepers.on_link(peer),
            Output::Audit { time, fact } => {
                if let Some((time, oldest)) = self.writes.add_fact(time, *fact) {
                    drop(self.audit.enqueue(time, oldest));
                }
            }
        }
    }

    fn reply(&mut self, request: RequestId, answer: Result<Answer, Failure>) {
        if let Some(reply) = self.replies.remove(&request) {
            if let (Some(question), Ok(answer)) = (reply.question, &answer) {
                self.decisions.publish(&self.agent, question, answer);
            }
            if reply.needs_review {
                self.watches.review_soon();
            }
            let _ = reply.sender.send(answer);
        }
    }

    /// Starts the next commit if one is due, or stops waiting for one that has stalled.
    fn advance_disk(&mut self) {
        let now = self.clock.mono();
        let is_due = self.writes.deadline().is_some_and(|deadline| deadline <= now);
        if self.disk.is_busy() {
            if is_due {
                let released = self.writes.on_stalled();
                self.release(released);
            }
        } else if is_due || self.disk.has_jobs() || !self.postponed.is_empty() {
            self.disk.begin(self.writes.begin(now));
        }
    }

    /// Handles the end of a commit. The error means that the database is damaged.
    fn on_round(&mut self, Round { events, failure }: Round) -> Result<(), StoreError> {
        let now = self.clock.now();
        let was_failing = self.writes.is_failing();
        let released = if let Some((error, facts)) = failure {
            let fault = error.fault().ok_or(error)?;
            if !was_failing {
                warn!(error = %fault, "cannot write the database; retrying");
            }
            self.health.raise("store_failed", format!("{fault}: {}", remedy(fault).1));
            self.writes.on_failed(now.mono, fault, facts)
        } else {
            if was_failing {
                info!("the database is writable again");
                self.health.clear("store_failed");
            }
            self.writes.on_saved()
        };

        self.release(released);
        // The core is told only when the store begins or ceases to fail.
        if was_failing != self.writes.is_failing() {
            self.agent.set_store_writable(now, !self.writes.is_failing());
        }

        // A lasting fault fails the postponed commands too, so they run only if there is none.
        if let Some(fault) = self.writes.lasting_fault(now.mono) {
            self.fail_unsaved_commands(fault);
        }
        for (command, reply) in std::mem::take(&mut self.postponed) {
            self.command(command, Some(reply));
        }

        for event in events {
            self.on_log(Some(event));
        }
        Ok(())
    }

    fn release(&mut self, released: Vec<Held>) {
        for held in released {
            match held {
                Held::Output(output) => self.perform(*output),
                Held::Reader(reader) => reader.wake(),
            }
        }
    }

    /// Fails the commands that wait for the store.
    fn fail_unsaved_commands(&mut self, fault: StorageFault) {
        for (_, reply) in self.postponed.drain(..) {
            let _ = reply.sender.send(Err(Failure::Storage { fault, applied: false }));
        }
        for (request, answer) in self.writes.take_replies() {
            // The caller will send the message again, so this copy must never be delivered.
            if let Answer::Sent { id, .. } = answer {
                self.command(Command::Messages(MessageCommand::Cancel(id)), None);
            }
            let applied = !matches!(answer, Answer::Sent { .. });
            self.reply(request, Err(Failure::Storage { fault, applied }));
        }
    }

    /// Finishes the running commit, and tries once to save the rest before the agent stops.
    async fn flush(&mut self) -> Result<(), StoreError> {
        self.postponed.clear();
        self.writes.flush_deferred(self.clock.mono());
        loop {
            let is_last = !self.disk.is_busy();
            if is_last {
                self.disk.begin(self.writes.begin(self.clock.mono()));
            }
            let round = self.disk.finished().await;
            self.on_round(round)?;
            self.perform_all();
            if is_last {
                break;
            }
        }
        if let Some(error) = self.health.text_of("store_failed") {
            warn!(%error, "stopping with unsaved changes");
        }
        Ok(())
    }

    /// Updates the record that the relay serves to identify itself.
    fn introduce(&self) {
        if let (Some(relay), Some(record)) = (&self.relay, self.agent.own_record()) {
            relay.publish(record, &self.transport.facts().direct);
        }
    }

    /// Lets the node react to an event at once.
    fn on_notice(&mut self, event: &Event) {
        if matches!(event, Event::Published { .. }) {
            self.introduce();
        }
        if !matches!(event, Event::Message(_)) {
            debug!(target: "homing::event", ?event, "notice");
        }
        if matches!(event, Event::Fleet(_) | Event::Published { .. }) {
            self.fleet_activity.send_replace(());
        }
        if let Event::Fleet(FleetEvent { name, change, .. }) = event {
            match change {
                FleetChange::Policy { .. } => info!("fleet {name}: {change}"),
                FleetChange::PolicyConflict { .. } => warn!("fleet {name}: {change}"),
                _ => {}
            }
        }
        self.watches.on_notice(self.clock.now(), event, &self.agent);
    }

    /// Tells users and programs of an event, once what it reports is saved.
    fn announce(&self, event: &Event) {
        if matches!(event, Event::Published { .. } | Event::Superseded { .. }) {
            self.pointers.on_record();
        }
        if let Event::PeerConnected { peer, .. } = event {
            self.keepers.on_link(*peer);
        }
        if let Event::Message(event) = event {
            self.message_state.on_event(event);
            self.streams.record_message(event, &self.agent, self.clock.now());
        }
        self.events.notice(event, &self.agent, self.clock.now());
        self.drain.on_notice(event);
    }
}

/// Returns whether an input can change a fleet's state without a write or an event.
fn may_change_fleets(input: &Input) -> bool {
    match input {
        Input::Message { message, .. } => matches!(**message, Message::Fleet(..)),
        Input::LinkUp(_) | Input::LinkDown { .. } | Input::Endpoint(_) => true,
        _ => false,
    }
}
