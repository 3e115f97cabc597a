//! The simulated shell, which feeds inputs to the core and performs its outputs in order.
//!
//! A run can be set to crash at its nth output. Every message is encoded and decoded, so the codec
//! is exercised too.

use std::time::Duration;

use homing_core::Message;
use homing_core::io::{
    Answer, Batch, Command, DialId, DialTarget, Door, EndpointFacts, Event as Notice, Failure,
    Input, LinkId, Output, RequestId, TrustState, Write,
};
use homing_core::message::{ByeReason, Network as Measurements};

use super::clock::timestamp;
use super::link::{Frame, LinkIx};
use super::mesh::{Canary, Event, Mesh};
use super::run::{Attempt, CommandKind, CommandResult, PendingCommand, Process, RunIx};
use super::stream::service;

/// Grace period after a command's timeout.
const ANSWER_GRACE: Duration = Duration::from_millis(250);
/// Deadline for commands without a timeout, long enough to resolve a peer.
const ANSWER_LIMIT: Duration = Duration::from_secs(6);
/// Deadline for commands that queue for a slow processor or disk.
const QUEUED_ANSWER_LIMIT: Duration = Duration::from_secs(120);
/// Delay between `Expel` and force-closing the remaining links.
const EXPEL_GRACE: Duration = Duration::from_secs(2);

impl Mesh {
    pub(crate) fn feed(&mut self, run: RunIx, input: Input) {
        if self.runs[run.0].driver.is_some() {
            self.enqueue(run, input);
        } else {
            self.handle(run, input);
        }
    }

    pub(super) fn handle(&mut self, run: RunIx, input: Input) {
        let now = self.now_of(run);
        self.trace_input(run, &input);
        match &mut self.runs[run.0].process {
            Process::Agent(agent) => {
                agent.handle(now, input);
                self.drain(run);
                self.schedule_wake(run);
            }
            Process::Hostile(_) => self.feed_hostile(run, input),
            Process::Exited => {}
        }
    }

    fn drain(&mut self, run: RunIx) {
        let links = self.runs[run.0].links.len() as u64;
        let mut performed = 0;
        loop {
            let state = &mut self.runs[run.0];
            let Process::Agent(agent) = &mut state.process else { return };
            let Some(output) = agent.poll_output() else { break };
            if state.crash_at.is_some_and(|at| state.outputs >= at) {
                self.kill_run(run);
                return;
            }
            self.runs[run.0].outputs += 1;
            performed += 1;
            let ready = match &mut self.runs[run.0].driver {
                Some(driver) => driver.filter(self.world.time, output),
                None => Some(output),
            };
            if let Some(output) = ready {
                self.perform(run, output);
            }
        }
        self.check_burst(run, performed, links);
        self.check_thief_is_out(run);
    }

    pub(crate) fn perform(&mut self, run: RunIx, output: Output) {
        self.trace_output(run, &output);
        self.check_thief_is_refused(run, &output);

        match output {
            Output::Persist(batch) => self.persist(run, batch),
            Output::Dial { dial, target } => self.start_dial(run, dial, target),
            Output::Send { link, message } => self.send(run, link, &message),
            Output::Close { link, reason } => {
                if reason == ByeReason::Superseded {
                    self.cut_if_dead(run, link);
                }
                self.close(run, link);
            }
            Output::Sever { peer } => {
                self.sever(run, |stream, far| stream.peers[far] == peer);
                self.cut_calls(run, |other| other.node_id == peer);
            }
            // All simulated streams use the same service.
            Output::Confine { peer, scope } if !scope.covers(&service()) => {
                self.cut_callers(run, |caller| caller.node_id == peer);
            }
            Output::Confine { .. } | Output::Attestation(_) => {}
            Output::Admit { endpoint, .. } => _ = self.runs[run.0].admitted.insert(endpoint),
            Output::Expel { endpoint } => self.expel(run, endpoint),
            Output::Reply { request, answer } => self.reply(run, request, answer),
            Output::Notify(notice) => self.notice(run, &notice),
            // Registries and the relay lists of fleets are not simulated.
            Output::Heard { .. }
            | Output::FleetRelays(_)
            | Output::ConfiguredRelays(_)
            | Output::Lan(_)
            | Output::DialBack { .. }
            | Output::FetchPointer { .. } => {}
            Output::RelayCrowd(crowd) => self.runs[run.0].relay_crowd = crowd,
            Output::ReplicasChanged => self.on_replicas_changed(run),
            Output::PermitsChanged { peer } => self.refresh_permits(run, peer),
            Output::Audit { time, fact } => self.log_fact(run, time, &fact),
            Output::AuditLog(order) => self.order_log(run, order),
            Output::Keeper { .. } | Output::LinkReplaced(_) | Output::Registry { .. } => {}
            // Port prediction is not simulated.
            Output::Ports(_) => {}
        }
    }

    fn persist(&mut self, run: RunIx, batch: Batch) {
        let touches_trust = batch.iter().any(|write| matches!(write, Write::Statement(_)));
        if self.options.canary == Some(Canary::ForgetPersist) && self.world.random.chance(300) {
            return;
        }
        self.write(run, batch);
        self.checks.trust_touched |= touches_trust;
    }

    pub(super) fn write(&mut self, run: RunIx, batch: Batch) {
        let disk = self.homes.get_mut(&self.runs[run.0].home()).expect("every run has a home");
        if let Err(regression) = disk.write(batch) {
            self.found(run, format!("stored state regressed: {regression}"));
        }
    }

    fn start_dial(&mut self, run: RunIx, dial: DialId, target: DialTarget) {
        self.check_dial(run, &target);
        let since = self.now();
        let before = self.runs[run.0].dials.insert(dial, Attempt { target, since });
        if before.is_some() {
            self.found(run, format!("{dial:?} was used twice"));
        }
        let setup = Duration::from_micros(300 + self.world.random.below(700));
        self.world.later(setup, Event::Attempt(run, dial, 0));
    }

    /// Sends a message, dropping it if the link has closed.
    fn send(&mut self, run: RunIx, link: LinkId, message: &Message) {
        let bytes = message.encode();
        self.trace(run, 34, &bytes, || format!("-> {link:?} {}", shortened(message)));
        self.world.traffic.messages += 1;
        let Some(ix) = self.runs[run.0].links.get(&link).copied() else { return };
        self.check_message(run, ix, message);
        self.push_frame(run, ix, Frame::Message(bytes));
        if matches!(message, Message::Hello(_) | Message::Ping(_)) {
            self.watch_question(run, ix);
        }
    }

    /// Sends a raw frame, which may be malformed.
    pub(crate) fn push_frame(&mut self, run: RunIx, ix: LinkIx, frame: Frame) {
        let (now, loss) = (self.now(), self.options.loss);
        let [a, b] = self.links[ix.0].runs();
        let one_way = self.one_way(a, b, self.links[ix.0].paths);
        let link = &mut self.links[ix.0];
        let side = link.side_of(run);
        let lane = &mut link.lanes[side];
        let due = lane.push(now, one_way, loss, &mut self.world.random, frame);
        if lane.frames.len() == 1 {
            self.world.schedule(due, Event::Deliver(ix, side));
        }
    }

    /// Closes a link after its queued frames are delivered.
    pub(crate) fn close(&mut self, run: RunIx, link: LinkId) {
        let Some(ix) = self.runs[run.0].links.get(&link).copied() else { return };
        self.push_frame(run, ix, Frame::Close);
        let side = self.links[ix.0].side_of(run);
        self.close_end(ix, side);
        if self.options.echo_close {
            self.world.later(Duration::from_micros(10), Event::LinkDown(ix, side, "closed here"));
        }
    }

    fn expel(&mut self, run: RunIx, endpoint: homing_types::InstanceId) {
        self.runs[run.0].admitted.remove(&endpoint);
        self.sever(run, |stream, far| stream.endpoints[far] == endpoint);
        self.cut_calls(run, |other| other.main == endpoint);
        for (id, ix) in self.runs[run.0].links.clone() {
            let link = &self.links[ix.0];
            if link.ends[link.side_of(run)].door == Door::Main
                && link.far_end(run).endpoint == endpoint
            {
                self.plan(EXPEL_GRACE, move |mesh| mesh.cut_expelled(run, id, endpoint));
            }
        }
    }

    /// Force-closes a link to an expelled peer.
    fn cut_expelled(&mut self, run: RunIx, link: LinkId, endpoint: homing_types::InstanceId) {
        if self.runs[run.0].admitted.contains(&endpoint) {
            return;
        }
        let Some(ix) = self.runs[run.0].links.get(&link).copied() else { return };
        let side = self.links[ix.0].side_of(run);
        self.push_frame(run, ix, Frame::Close);
        self.link_down(ix, side, "expelled");
    }

    pub(crate) fn receive(&mut self, run: RunIx, link: LinkId, bytes: &[u8]) {
        if self.thief_ignores(run, bytes) {
            return;
        }
        self.runs[run.0].heard_at = self.now();
        if let Some(driver) = &mut self.runs[run.0].driver {
            driver.questions.remove(&link);
        }
        let input = match Message::decode(bytes) {
            Ok(message) => {
                self.play_canary(run, &message);
                Input::Message { link, message: Box::new(message) }
            }
            Err(_) => Input::Garbage { link },
        };
        self.feed(run, input);
    }

    /// Issues a user command to a run.
    pub fn command(&mut self, run: RunIx, command: Command) -> RequestId {
        self.command_about(run, command, CommandKind::Other)
    }

    pub(crate) fn command_about(
        &mut self,
        run: RunIx,
        command: Command,
        about: CommandKind,
    ) -> RequestId {
        let since = self.now();
        let limit = match &command {
            _ if self.runs[run.0].driver.is_some() => QUEUED_ANSWER_LIMIT,
            Command::Resolve { timeout, .. }
            | Command::Ping { timeout, .. }
            | Command::Connect { timeout, .. }
            | Command::DhtLookup { timeout, .. } => *timeout + ANSWER_GRACE,
            Command::Handshake { .. } | Command::Alias { .. } | Command::Send { .. } => {
                ANSWER_LIMIT
            }
            _ => ANSWER_GRACE,
        };
        let state = &mut self.runs[run.0];
        let request = RequestId(state.fresh_number());
        if !state.alive() {
            // The run crashed during the previous command.
            return request;
        }
        state.waiting.insert(request, PendingCommand { since, until: since.after(limit), about });
        self.feed(run, Input::Command { request, command });
        request
    }

    fn reply(&mut self, run: RunIx, request: RequestId, answer: Result<Answer, Failure>) {
        let at = self.now();
        let Some(waiting) = self.runs[run.0].waiting.remove(&request) else {
            self.found(run, format!("{request:?} was answered twice or never asked"));
            return;
        };
        let driver = self.runs[run.0].driver.as_mut();
        if let Some(on_reply) = driver.and_then(|driver| driver.on_reply.remove(&request)) {
            return on_reply(self, answer);
        }
        match (waiting.about, &answer) {
            (CommandKind::Authorize { stream }, answer) => {
                self.check_authorized(run, stream, answer);
                self.stream_decided(stream, answer.is_ok());
            }
            (CommandKind::Connect, Ok(Answer::Connected { peer, target, .. })) => {
                self.open_stream(run, *peer, target.clone());
            }
            (CommandKind::Stop, _) => self.plan(Duration::ZERO, move |mesh| mesh.stopped(run)),
            _ => {}
        }
        self.runs[run.0].answered.insert(request, CommandResult { at, answer });
    }

    fn notice(&mut self, run: RunIx, notice: &Notice) {
        self.checks.count_notice(notice);
        let pending = matches!(notice, Notice::TrustChanged { to: TrustState::Pending, .. });
        if pending && self.options.approve {
            let thinks = Duration::from_millis(50 + self.world.random.below(700));
            self.world.later(thinks, Event::Review(run));
        }
    }

    /// Approves all pending trust requests.
    pub fn review_now(&mut self, agent: super::run::AgentIx) {
        self.review(self.run_of(agent));
    }

    /// Approves all pending trust requests.
    pub(crate) fn review(&mut self, run: RunIx) {
        let now = self.now_of(run);
        let Some(core) = self.runs[run.0].core() else { return };
        let pending = core.peers(now).into_iter();
        let pending: Vec<_> =
            pending.filter(|p| p.trust.state == TrustState::Pending).map(|p| p.node_id).collect();
        for peer in pending {
            let peer = homing_core::io::PeerRef::NodeId(peer);
            self.command(run, Command::Approve { peer, services: None, lifetime: None });
        }
    }

    /// Reports a run's current reachability to its core.
    pub(crate) fn report_facts(&mut self, run: RunIx) {
        if !self.runs[run.0].alive() {
            return;
        }
        let facts = self.facts(run);
        let since = self.runs[run.0].offline_since.unwrap_or(self.now());
        self.runs[run.0].offline_since = (!facts.online).then_some(since);
        self.feed(run, Input::Endpoint(Box::new(facts)));
    }

    fn facts(&mut self, run: RunIx) -> EndpointFacts {
        let now = self.now();
        let (agent, socket) = (self.runs[run.0].agent, self.runs[run.0].socket);
        let kind = self.network.kind(socket.host);

        let configured = &self.identities[agent.0].relays;
        let reached: Vec<_> =
            configured.iter().copied().filter(|relay| self.attached(run, *relay)).collect();
        // Fall back to the configured relays until one responds.
        let first = self.runs[run.0].since.after(Duration::from_millis(20)) > now;
        let named = if reached.is_empty() { configured.clone() } else { reached.clone() };
        let relays = named.iter().map(|r| self.relays[r.0].reference.clone()).collect();

        // A run that has only just started has measured nothing, and knows only its local address.
        let direct = match (kind.udp(), first) {
            (false, _) => Vec::new(),
            (true, true) => vec![self.network.local(socket)],
            (true, false) => self.network.candidates(now, socket),
        };
        let measured = |value| (!first).then_some(value);

        EndpointFacts {
            relays,
            direct,
            publish_direct: !self.runs[run.0].two_doors(),
            online: self.identities[agent.0].relays.is_empty() || !reached.is_empty(),
            network: Measurements {
                udp_v4: measured(kind.udp()),
                udp_v6: measured(false),
                mapping_varies: measured(kind.mapping_varies()),
            },
        }
    }

    /// Adds one step to the trace, and to the history if it is kept.
    pub(super) fn trace(
        &mut self,
        run: RunIx,
        kind: u8,
        bytes: &[u8],
        describe: impl FnOnce() -> String,
    ) {
        let (at, number) = (self.now(), run.0 as u32);
        self.world.trace.add([&at.0.to_be_bytes(), &number.to_be_bytes(), &[kind], bytes]);
        if let Some(history) = &mut self.history {
            history.push(format!("{} run {number} {}", timestamp(at), describe()));
        }
    }

    fn trace_input(&mut self, run: RunIx, input: &Input) {
        let (kind, number) = match input {
            Input::LinkUp(up) => (1, up.link.0),
            Input::LinkDown { link, .. } => (2, link.0),
            Input::Message { link, .. } => (3, link.0),
            Input::Garbage { link }
            | Input::LinkInDoubt { link }
            | Input::LinkAlive { link }
            | Input::DialledBack { link, .. }
            | Input::LinkMoved { link }
            | Input::LinkCrowded { link } => (4, link.0),
            Input::DialFailed { dial, .. } => (5, dial.0),
            Input::Endpoint(_) => (6, 0),
            Input::Command { request, .. } => (7, request.0),
            Input::Wakeup => (8, 0),
            Input::Audit(_) => (9, 0),
            Input::Ports(_) => (10, 0),
        };
        self.trace(run, kind, &number.to_be_bytes(), || format!("<- {}", shortened(input)));
    }

    fn trace_output(&mut self, run: RunIx, output: &Output) {
        let (kind, bytes) = match output {
            Output::Persist(batch) => (32, persisted_bytes(batch)),
            Output::Dial { dial, .. } => (33, dial.0.to_be_bytes().to_vec()),
            // `send` traces a message once it is encoded.
            Output::Send { .. } => return,
            Output::Close { link, .. } => (35, link.0.to_be_bytes().to_vec()),
            Output::Sever { peer } => (36, peer.0.to_vec()),
            Output::Confine { .. }
            | Output::Attestation(_)
            | Output::FleetRelays(_)
            | Output::RelayCrowd(_)
            | Output::ConfiguredRelays(_)
            | Output::Lan(_)
            | Output::DialBack { .. }
            | Output::FetchPointer { .. }
            | Output::Registry { .. }
            | Output::ReplicasChanged
            | Output::PermitsChanged { .. } => return,
            Output::Admit { endpoint, .. } => (37, endpoint.0.to_vec()),
            Output::Expel { endpoint } => (38, endpoint.0.to_vec()),
            Output::Reply { request, .. } => (39, request.0.to_be_bytes().to_vec()),
            Output::Notify(_) => (40, Vec::new()),
            Output::Heard { record, .. } => (41, record.bytes().to_vec()),
            Output::Audit { fact, .. } => (42, homing_types::cbor::encode(fact)),
            Output::AuditLog(_) | Output::Keeper { .. } | Output::LinkReplaced(_) => {
                (43, Vec::new())
            }
            Output::Ports(_) => (44, Vec::new()),
        };
        self.trace(run, kind, &bytes, || format!("-> {}", shortened(output)));
    }
}

/// Returns the signed bytes of a batch, which identify it.
fn persisted_bytes(batch: &Batch) -> Vec<u8> {
    let mut bytes = vec![u8::try_from(batch.len()).unwrap_or(u8::MAX)];
    for write in batch {
        match write {
            Write::OwnRecord(record) | Write::Record(record) => bytes.extend(record.bytes()),
            Write::Statement(statement) => bytes.extend(statement.bytes()),
            Write::LastSeen { at, .. } => bytes.extend(at.0.to_be_bytes()),
            _ => bytes.push(0),
        }
    }
    bytes
}

fn shortened(thing: &impl std::fmt::Debug) -> String {
    format!("{thing:?}").chars().take(600).collect()
}
