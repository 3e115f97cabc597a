//! The driver of an agent whose processor and disk take time.
//!
//! ```text
//! commands, queries ─┐ in turns                 ┌─► the real write queue ─► disk
//! transport events ──┴─► processor ─► Agent ─► outputs
//! ```
//! The transport runs beside the driver, so it acknowledges packets however long the queues are.
//! An agent without a [`Speed`] has no driver, and does everything at once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_core::io::{LinkId, PortEvent, RequestId};
use homing_core::writes::{Commit, Held, Wait, WriteQueue, reply_wait};
use homing_core::{Agent, Answer, Command, Failure, Input, Output};
use homing_types::Mono;

use super::link::LinkIx;
use super::mesh::{Action, Mesh};
use super::run::{Process, RunIx};

/// How long events may be queued before the core is told, as in the daemon.
const BACKLOG_AGE_MAX: Duration = Duration::from_millis(250);
/// How often the transport looks whether a question was acknowledged but not answered.
const ANSWER_CHECK_PERIOD: Duration = Duration::from_millis(250);

/// How long an agent's host takes for its work.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    /// The processor time for an ordinary input.
    pub input: Duration,
    /// The time for one transaction.
    pub commit: Duration,
}

impl Speed {
    /// An idle server.
    pub(super) const NORMAL: Self =
        Self { input: Duration::from_micros(300), commit: Duration::from_millis(5) };
}

enum Job {
    Input(Box<Input>),
    Query(Action),
}

impl Job {
    fn cost(&self, speed: Speed) -> Duration {
        let Self::Input(input) = self else { return speed.input / 8 };
        match &**input {
            // This stands for the handshake too.
            Input::LinkUp(_) => speed.input * 4,
            Input::Message { message, .. } if !message.is_liveness() => speed.input,
            _ => speed.input / 4,
        }
    }
}

type OnReply = Box<dyn FnOnce(&mut Mesh, Result<Answer, Failure>) + Send>;

/// The queues of one run.
#[derive(Default)]
pub(super) struct Driver {
    requests: VecDeque<Job>,
    events: VecDeque<Job>,
    is_working: bool,
    /// Whether it only finishes its writes.
    pub is_stopping: bool,
    backlog_since: Option<Mono>,
    writes: WriteQueue,
    pub is_committing: bool,
    /// The deadline of the write queue for which a timer is set.
    timer: Option<Mono>,
    /// Whether the running commit is overdue.
    pub has_stalled: bool,
    waits: BTreeMap<RequestId, Wait>,
    pub on_reply: BTreeMap<RequestId, OnReply>,
    /// When each link's unanswered `Hello` or probe was sent.
    pub questions: BTreeMap<LinkId, Mono>,
}

impl Driver {
    pub(super) fn queued_events(&self) -> usize {
        self.events.len()
    }

    /// Returns an output unless it goes to the disk, or has to wait for it.
    pub(super) fn filter(&mut self, now: Mono, output: Output) -> Option<Output> {
        match output {
            Output::Persist(batch) => {
                self.writes.add(now, batch);
                None
            }
            Output::Audit { time, fact } => {
                let (time, oldest) = self.writes.add_fact(time, *fact)?;
                Some(Output::Audit { time, fact: Box::new(oldest) })
            }
            Output::Reply { request, .. } => {
                let wait = self.waits.remove(&request);
                self.writes.filter(output, wait)
            }
            _ => self.writes.filter(output, None),
        }
    }
}

impl Mesh {
    /// Schedules an action that lapses if the run has ended by then.
    pub(super) fn plan_in(
        &mut self,
        run: RunIx,
        delay: Duration,
        action: impl FnOnce(&mut Mesh) + Send + 'static,
    ) {
        self.plan(delay, move |mesh| {
            if mesh.runs[run.0].alive() {
                action(mesh);
            }
        });
    }

    /// Gives a command to a run that has a driver, and goes on with its answer.
    pub(super) fn ask(
        &mut self,
        run: RunIx,
        command: Command,
        then: impl FnOnce(&mut Mesh, Result<Answer, Failure>) + Send + 'static,
    ) {
        let request = self.command(run, command);
        self.driver(run).on_reply.insert(request, Box::new(then));
    }

    /// Runs an action that reads the core when it has its turn.
    pub(super) fn query(&mut self, run: RunIx, action: impl FnOnce(&mut Mesh) + Send + 'static) {
        self.driver(run).requests.push_back(Job::Query(Box::new(action)));
        self.take_turn(run);
    }

    /// Runs an action once the transport's events so far have been handled.
    pub(super) fn after_events(
        &mut self,
        run: RunIx,
        action: impl FnOnce(&mut Mesh) + Send + 'static,
    ) {
        self.driver(run).events.push_back(Job::Query(Box::new(action)));
        self.take_turn(run);
    }

    /// Returns the core of a run that is known to be alive.
    pub(super) fn running_core(&self, run: RunIx) -> &Agent {
        self.runs[run.0].core().expect("the run is alive")
    }

    pub(super) fn driver(&mut self, run: RunIx) -> &mut Driver {
        self.runs[run.0].driver.as_mut().expect("the agent has a speed")
    }

    fn speed(&self, run: RunIx) -> Speed {
        self.identities[self.runs[run.0].agent.0].speed.unwrap_or(Speed::NORMAL)
    }

    pub(super) fn enqueue(&mut self, run: RunIx, input: Input) {
        let state = &mut self.runs[run.0];
        let (Process::Agent(agent), Some(driver)) = (&state.process, &mut state.driver) else {
            return;
        };
        let queue = match &input {
            // Deadlines are served after every job.
            Input::Wakeup if driver.is_working => return,
            Input::Command { request, command } => {
                driver.waits.extend(reply_wait(command, agent).map(|wait| (*request, wait)));
                &mut driver.requests
            }
            _ => &mut driver.events,
        };
        queue.push_back(Job::Input(Box::new(input)));
        self.take_turn(run);
    }

    /// Gives the processor to the next job, if it is free.
    fn take_turn(&mut self, run: RunIx) {
        let now = self.now();
        let prefers_request = self.world.random.chance(500);
        let driver = self.driver(run);
        if driver.is_working || driver.is_stopping {
            return;
        }
        let has_events = !driver.events.is_empty();
        driver.backlog_since = has_events.then_some(driver.backlog_since.unwrap_or(now));
        let request = driver.requests.pop_front_if(|_| prefers_request || !has_events);
        let Some(job) = request.or_else(|| driver.events.pop_front()) else { return };
        driver.is_working = true;
        self.plan_in(run, job.cost(self.speed(run)), move |mesh| mesh.finish_job(run, job));
    }

    fn finish_job(&mut self, run: RunIx, job: Job) {
        let now = self.now_of(run);
        let backlog_since = self.driver(run).backlog_since;
        if backlog_since.is_some_and(|since| self.now().since(since) >= BACKLOG_AGE_MAX)
            && let Process::Agent(agent) = &mut self.runs[run.0].process
        {
            agent.note_backlog(now);
        }
        match job {
            Job::Input(input) => self.handle(run, *input),
            Job::Query(action) => action(self),
        }
        if self.runs[run.0].core().and_then(Agent::next_wakeup).is_some_and(|at| at <= now.mono) {
            self.handle(run, Input::Wakeup);
        }
        self.advance_disk(run);
        self.driver(run).is_working = false;
        self.take_turn(run);
    }

    /// Starts the next commit if one is due, or stops waiting for one that has stalled.
    fn advance_disk(&mut self, run: RunIx) {
        let now = self.now();
        let driver = self.driver(run);
        let Some(deadline) = driver.writes.deadline() else { return };
        if deadline > now {
            if driver.timer.replace(deadline) != Some(deadline) {
                self.plan_in(run, deadline.since(now), move |mesh| mesh.advance_disk(run));
            }
        } else if driver.is_committing {
            driver.has_stalled = true;
            let released = driver.writes.on_stalled();
            self.release(run, released);
        } else {
            driver.is_committing = true;
            let commit = driver.writes.begin(now);
            self.plan_in(run, self.speed(run).commit, move |mesh| mesh.finish_commit(run, commit));
            self.advance_disk(run);
        }
    }

    fn finish_commit(&mut self, run: RunIx, Commit { batch, facts }: Commit) {
        self.perform(run, Output::Persist(batch));
        for (time, fact) in facts {
            self.log_fact(run, time, &fact);
        }
        let driver = self.driver(run);
        driver.is_committing = false;
        driver.has_stalled = false;
        let released = driver.writes.on_saved();
        self.release(run, released);
        self.advance_disk(run);
    }

    fn release(&mut self, run: RunIx, released: Vec<Held>) {
        for held in released {
            if let Held::Output(output) = held {
                self.perform(run, *output);
            }
        }
    }

    /// Tells the core if the frame that it has just sent is acknowledged but not answered.
    pub(super) fn watch_question(&mut self, run: RunIx, ix: LinkIx) {
        let asked = self.now();
        let link = &self.links[ix.0];
        let side = link.side_of(run);
        let id = link.ends[side].id;
        let peer = link.far_end(run).run;
        let Some(driver) = &mut self.runs[run.0].driver else { return };
        driver.questions.insert(id, asked);
        let there = link.lanes[side].frames.back().map_or(asked, |(due, _)| *due).since(asked);
        let acknowledged = there + self.speed(peer).input + self.one_way(run, peer, link.paths);
        let checks = acknowledged.as_micros().div_ceil(ANSWER_CHECK_PERIOD.as_micros());
        self.plan_in(run, ANSWER_CHECK_PERIOD * checks as u32, move |mesh| {
            let is_open = mesh.driver(run).questions.get(&id) == Some(&asked);
            if is_open && mesh.links[ix.0].ends.iter().all(|end| end.open) {
                mesh.feed(run, Input::LinkAlive { link: id });
            }
        });
    }

    /// Tells one end of a link whether it is relayed.
    pub(super) fn report_path(&mut self, ix: LinkIx, side: usize) {
        let link = &self.links[ix.0];
        let end = link.ends[side];
        let event = PortEvent::Relayed { link: end.id, relayed: !link.paths.direct };
        self.enqueue(end.run, Input::Ports(event));
    }
}
