//! The only file that performs the core's outputs.
//!
//! ```text
//! loop: drain outputs in order (Persist is awaited) → wait for a command, an event or the deadline
//! ```
//! Local commands take priority over peer traffic, and expired deadlines are served after every
//! input. A temporary write failure starts an [`Outage`]; only a damaged database ends the loop.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_base::{Mono, Record};
use homing_control::agent::{Reply, Request};
use homing_control::decisions::{Decisions, Question};
use homing_control::events::Events;
use homing_control::key_watch::EpochWatch;
use homing_control::network_health;
use homing_control::reference_watch::ReferenceWatch;
use homing_core::io::{
    AttestationRequest, Event, FleetChange, FleetCommand, FleetEvent, LinkId, LogEvent,
    MessageCommand, PortEvent, RequestId, StorageFault,
};
use homing_core::{Agent, Answer, Batch, Command, Failure, Input, Message, Output, Write};
use homing_discovery::dht::watch::DhtWatch;
use homing_home::health::Health;
use homing_home::store::{DeferredWrite, Outage, Store, StoreError, needs_store, remedy};
use homing_monitoring::Monitoring;
use homing_proof::attestation::Verifier;
use homing_proof::audit::AuditLog;
use homing_proof::audit::history::exchange::Exchange;
use homing_proof::rejections::RejectionWatch;
use homing_proxy::missing::Missing;
use homing_relay::role::RelayRole;
use homing_streams::drain::Drain;
use homing_streams::streams::Streams;
use homing_system::clock::Clock;
use homing_system::opaque::Opaque;
use homing_transfer::message_state::MessageState;
use homing_transport::{Transport, TransportEvent, Via};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tracing::{debug, error, info, warn};

use crate::node::Shared;

/// A caller that is waiting for the result of a command.
struct PendingReply {
    sender: oneshot::Sender<Result<Answer, Failure>>,
    /// Whether success means that a change is on disk.
    durable: bool,
    /// What the answer is published under.
    question: Option<Question>,
}

/// The event loop that connects the core to the store and the network.
pub(crate) struct Driver {
    pub(crate) agent: Agent,
    clock: Clock,
    decisions: Opaque<Decisions>,
    store: Store,
    transport: Transport,
    streams: Arc<Streams>,
    drain: Arc<Drain>,
    events: Arc<Events>,
    health: Arc<Health>,
    message_state: Arc<MessageState>,
    verifier: Arc<Verifier>,
    audit: Arc<AuditLog>,
    keepers: Arc<Exchange>,
    pub(crate) relay: Option<Arc<RelayRole>>,
    pub(crate) monitoring: Arc<Monitoring>,
    /// Whether the settings name a relay.
    has_configured_relay: bool,
    replies: BTreeMap<RequestId, PendingReply>,
    next_request: u64,
    stopping: bool,
    deferred: DeferredWrite,
    /// Present while the store cannot be written.
    outage: Option<Outage>,
    dht: DhtWatch,
    epoch: EpochWatch,
    references: ReferenceWatch,
    rejections: RejectionWatch,
    missing: Arc<Missing>,
    /// Broadcasts the records received through gossip.
    gossiped: broadcast::Sender<Record>,
    fleet_activity: watch::Sender<()>,
    replicas_changed: watch::Sender<()>,
}

/// How many records a subscriber may fall behind before it must reread the table.
pub(crate) const GOSSIPED_MAX: usize = 4_096;

impl Driver {
    pub(crate) fn new(mut agent: Agent, store: Store, audit: Arc<AuditLog>, node: &Shared) -> Self {
        agent.set_service_requirements(node.attester.file.requirements());
        let mut driver = Self {
            agent,
            clock: node.clock,
            decisions: node.agent.decisions.clone(),
            store,
            transport: node.transport.clone(),
            streams: node.streams.clone(),
            drain: node.drain.clone(),
            events: node.events.clone(),
            health: node.health.clone(),
            message_state: node.message_state.clone(),
            verifier: node.attester.verifier.clone(),
            audit,
            keepers: node.history.exchange.clone(),
            relay: node.relay.clone(),
            monitoring: node.monitoring.clone(),
            has_configured_relay: !node.config.relays.is_empty(),
            replies: BTreeMap::new(),
            next_request: 0,
            stopping: false,
            deferred: DeferredWrite::default(),
            outage: None,
            dht: DhtWatch::default(),
            epoch: EpochWatch::new(node.home.clone()),
            references: ReferenceWatch::default(),
            rejections: RejectionWatch::default(),
            missing: node.exposures.missing.clone(),
            gossiped: node.gossiped.clone(),
            fleet_activity: node.dialer.fleet_activity.clone(),
            replicas_changed: node.dialer.replicas_changed.clone(),
        };
        driver.on_log(driver.audit.opened());
        driver
    }

    /// Gives the agent a command before the driver runs. The outputs stay queued until then.
    pub(crate) fn submit(&mut self, command: Command) -> Reply {
        let ((sender, reply), durable) = (oneshot::channel(), needs_store(&command, &self.agent));
        self.command(command, Some(PendingReply { sender, durable, question: None }));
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
            error!(error = homing_base::with_causes(failure), "the database is unusable; stopping");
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
            if self.outage.as_ref().is_some_and(|outage| outage.retry_at <= self.clock.mono()) {
                self.retry_writes().await?;
            }
            // This comes first, because the outputs may replace what has shown the epoch.
            self.epoch.check(&self.agent);
            self.perform_all().await?;
            if self.stopping {
                let rest = self.deferred.take(self.clock.mono());
                self.store_all(rest.into_iter().collect()).await?;
                self.retry_writes().await?;
                if let Some(outage) = &self.outage {
                    warn!(error = %outage.fault, "stopping with unsaved changes");
                }
                return Ok(());
            }
            let due = self.deferred.take_due(self.clock.mono());
            self.store_all(due).await?;
            tokio::select! { biased;
                request = requests.recv() => match request {
                    Some(request) => self.on_request(request).await?,
                    None => self.command(Command::Stop, None),
                },
                // The core must see its own log's head before peers refer to it.
                Ok(()) = head.changed() => {
                    self.on_log(self.audit.opened());
                    let note = head.borrow_and_update().clone();
                    self.on_log(note.map(LogEvent::Head));
                }
                Some(event) = wire.recv() => self.on_event(event),
                () = self.clock.until(self.next_deadline()) => {}
            }
            self.wake();
            self.watch_dht();
            self.missing.check(&self.agent);
            self.references.check(&self.agent, &self.health, self.clock.now());
        }
    }

    fn next_deadline(&self) -> Option<Mono> {
        let retry = self.outage.as_ref().map(|outage| outage.retry_at);
        let deadlines = [self.agent.next_wakeup(), self.deferred.due(), retry];
        deadlines.into_iter().flatten().min()
    }

    /// Updates the DHT's health conditions and events. The DHT's timers keep this running.
    fn watch_dht(&mut self) {
        let now = self.clock.now();
        let Some(view) = self.dht.check(&self.agent, now) else { return };
        self.health.on_dht(&view);
        self.dht.report_changes(&view, &self.events);
    }

    /// Handles an expired deadline.
    fn wake(&mut self) {
        let now = self.clock.now();
        if self.agent.next_wakeup().is_some_and(|deadline| deadline <= now.mono) {
            self.handle(Input::Wakeup);
        }
    }

    async fn on_request(&mut self, request: Request) -> Result<(), StoreError> {
        self.health.review(&self.agent, self.clock.now());
        self.rejections.check(&self.agent, &self.health, self.clock.now());
        let (command, sender) = match request {
            Request::Command(command, sender) => (command, sender),
            Request::Query(query) => {
                query(&self.agent);
                return Ok(());
            }
        };
        let durable = needs_store(&command, &self.agent);
        if durable {
            self.retry_writes().await?;
        }
        // A revocation or removal must lock the peer out even if it cannot be saved yet.
        let refusable = durable
            && !matches!(
                command,
                Command::Revoke { .. } | Command::Fleet(FleetCommand::Publish(_))
            );
        match self.persistent_fault().filter(|_| refusable) {
            Some(fault) => drop(sender.send(Err(Failure::Storage { fault, applied: false }))),
            None => self.command(command, Some(PendingReply { sender, durable, question: None })),
        }
        Ok(())
    }

    fn command(&mut self, command: Command, reply: Option<PendingReply>) {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.stopping |= matches!(command, Command::Stop);
        // The monitor reports the peers that have streams.
        if matches!(command, Command::Connect { .. } | Command::Authorize { .. }) {
            self.fleet_activity.send_replace(());
        }
        if let Some(reply) = reply {
            self.replies
                .insert(request, PendingReply { question: Question::of(&command), ..reply });
        }
        self.handle(Input::Command { request, command });
    }

    fn handle(&mut self, input: Input) {
        self.decisions.before_input(&input);
        self.agent.handle(self.clock.now(), input);
    }

    fn poll_output(&mut self) -> Option<Output> {
        self.agent.poll_output().inspect(|output| self.decisions.before_output(output))
    }

    fn on_log(&mut self, event: Option<LogEvent>) {
        if let Some(event) = event {
            self.handle(Input::Audit(Box::new(event)));
        }
    }

    fn on_event(&mut self, event: TransportEvent) {
        match event {
            TransportEvent::Input(input) => {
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

    async fn perform_all(&mut self) -> Result<(), StoreError> {
        loop {
            // Consecutive writes share one transaction.
            let (mut batch, mut next) = (Batch::new(), self.poll_output());
            while let Some(Output::Persist(writes)) = next {
                batch.extend(writes);
                next = self.poll_output();
            }
            self.perform(Output::Persist(batch)).await?;
            match next {
                Some(output) => self.perform(output).await?,
                None if self.fail_unsaved_commands() => {}
                None => return Ok(()),
            }
        }
    }

    async fn perform(&mut self, output: Output) -> Result<(), StoreError> {
        let Some(output) = self.unless_held(output) else { return Ok(()) };
        match output {
            Output::Persist(batch) => {
                if batch.iter().any(|write| matches!(write, Write::Fleet(_))) {
                    self.fleet_activity.send_replace(());
                }
                let batch = self.deferred.sort(batch, self.clock.mono());
                self.store_all(batch).await?;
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
            Output::Notify(event) => self.on_notice(event),
            // Most nodes have no subscriber.
            Output::Heard { record, .. } => drop(self.gossiped.send(*record)),
            Output::FleetRelays(relays) => {
                let has_relay = self.has_configured_relay || !relays.is_empty();
                self.health.set("no_relay", !has_relay, String::new);
                self.transport.set_fleet_relays(relays);
            }
            Output::ReplicasChanged => self.replicas_changed.send_replace(()),
            Output::PermitsChanged => self.streams.refresh_permits(self.clock.now(), &self.agent),
            Output::Ports(request) => self.transport.ports(request),
            Output::Attestation(AttestationRequest::Challenge(challenge)) => {
                self.verifier.spawn_challenge(challenge)
            }
            Output::Attestation(AttestationRequest::Enforce) => {
                self.streams.enforce_evidence(self.clock.now(), &self.agent)
            }
            Output::AuditLog(request) => self.on_log(self.audit.perform(request)),
            Output::Keeper { link, peer, message } => self.keepers.on_message(link, peer, *message),
            Output::Audit { time, fact } => self.audit.record(time, *fact).await,
        }
        Ok(())
    }

    fn reply(&mut self, request: RequestId, answer: Result<Answer, Failure>) {
        if let Some(reply) = self.replies.remove(&request) {
            if let (Some(question), Ok(answer)) = (reply.question, &answer) {
                self.decisions.publish(&self.agent, question, answer);
            }
            let _ = reply.sender.send(answer);
        }
    }

    /// Commits a batch, or queues it if the store is temporarily unwritable.
    async fn store_all(&mut self, batch: Batch) -> Result<(), StoreError> {
        if let Some(outage) = &mut self.outage {
            outage.add(batch);
        } else if !batch.is_empty() {
            let batch = Arc::new(batch);
            if let Some(fault) = self.try_write(batch.clone()).await? {
                warn!(error = %fault, "cannot write the database; retrying");
                let now = self.clock.now();
                self.outage.insert(Outage::new(fault, now.mono)).add(Arc::unwrap_or_clone(batch));
                self.agent.set_store_writable(now, false);
            }
        }
        Ok(())
    }

    /// Attempts a write. A temporary fault is returned and reported as a health condition.
    async fn try_write(&mut self, batch: Arc<Batch>) -> Result<Option<StorageFault>, StoreError> {
        let Err(error) = self.store.try_persist(batch).await else { return Ok(None) };
        let fault = error.fault().ok_or(error)?;
        self.health.raise("store_failed", format!("{fault}: {}", remedy(fault).1));
        Ok(Some(fault))
    }

    /// Tries to end the outage, if there is one.
    async fn retry_writes(&mut self) -> Result<(), StoreError> {
        let Some(mut outage) = self.outage.take() else { return Ok(()) };
        if let Some(fault) = self.try_write(Arc::new(outage.batch())).await? {
            outage.on_failed_retry(self.clock.mono(), fault);
            self.outage = Some(outage);
            return Ok(());
        }
        info!("the database is writable again");
        self.health.clear("store_failed");
        for output in outage.finish() {
            self.perform(output).await?;
        }
        self.agent.set_store_writable(self.clock.now(), true);
        Ok(())
    }

    /// Returns the cause of the outage once commands should no longer wait for it to end.
    fn persistent_fault(&self) -> Option<StorageFault> {
        let outage = self.outage.as_ref()?;
        (!outage.in_grace_period(self.clock.mono())).then_some(outage.fault)
    }

    /// Returns `output` unless it has to wait for an unsaved write.
    fn unless_held(&mut self, output: Output) -> Option<Output> {
        let Some(outage) = &mut self.outage else { return Some(output) };
        match output {
            Output::Reply { request, answer: Ok(answer) }
                if self.replies.get(&request).is_some_and(|r| r.durable)
                    && outage.affects(&answer) =>
            {
                outage.replies.push((request, answer));
                None
            }
            other => outage.filter(other),
        }
    }

    /// Fails the commands that cannot wait any longer, and returns whether there were any.
    fn fail_unsaved_commands(&mut self) -> bool {
        let (Some(fault), Some(outage)) = (self.persistent_fault(), &mut self.outage) else {
            return false;
        };
        let replies = std::mem::take(&mut outage.replies);
        for (request, answer) in &replies {
            // The caller will send the message again, so this copy must never be delivered.
            if let Answer::Sent { id, .. } = answer {
                self.command(Command::Messages(MessageCommand::Cancel(*id)), None);
            }
            let applied = !matches!(answer, Answer::Sent { .. });
            self.reply(*request, Err(Failure::Storage { fault, applied }));
        }
        !replies.is_empty()
    }

    /// Updates the record that the relay serves to identify itself.
    fn introduce(&self) {
        if let (Some(relay), Some(record)) = (&self.relay, self.agent.own_record()) {
            relay.publish(record, &self.transport.facts().direct);
        }
    }

    fn on_notice(&mut self, event: Event) {
        if matches!(event, Event::Published { .. }) {
            self.introduce();
        }
        if !matches!(event, Event::Message(_)) {
            debug!(target: "homing::event", ?event, "notice");
        }
        if matches!(event, Event::Fleet(_) | Event::Published { .. }) {
            self.fleet_activity.send_replace(());
        }
        if let Event::Fleet(FleetEvent { name, change, .. }) = &event {
            match change {
                FleetChange::Policy { .. } => info!("fleet {name}: {change}"),
                FleetChange::PolicyConflict { .. } => warn!("fleet {name}: {change}"),
                _ => {}
            }
        }
        if !homing_control::key_watch::report_end(&event, &self.agent, &self.health) {
            self.health.on_notice(&event);
        }
        self.rejections.on_notice(&event, &self.agent, &self.health, self.clock.now());
        if let Event::Message(event) = &event {
            self.message_state.on_event(event);
            self.streams.record_message(event, &self.agent, self.clock.now());
        }
        self.events.notice(&event, &self.agent, self.clock.now());
        self.drain.on_notice(&event);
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
