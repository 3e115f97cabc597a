//! The handle through which roles send commands and queries to the agent's driver.

use std::time::Duration;

use futures_util::future::BoxFuture;
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, HOMING, HomeFlag};
use homing_core::io::PeerRef;
use homing_core::view::PeerView;
use homing_core::writes::Subject;
use homing_core::{Agent, Answer, Command, Failure};
use homing_os::clock::Clock;
use homing_os::opaque::Opaque;
use homing_os::{boxed, task};
use homing_types::fleet::MemberName;
use homing_types::{Name, NodeId, Now, Record};
use tokio::sync::{mpsc, oneshot, watch};

use crate::decisions::{Caller, Decisions, Holder, Question, read_caller};
use crate::problem;
use crate::problem::silence::Silence;

pub use homing_os::spelling::tag_ref;

/// Requests queued for the driver before callers have to wait.
const REQUESTS_MAX: usize = 256;
/// The time allowed for looking up a member in one fleet.
const MEMBER_LOOKUP_MAX: Duration = Duration::from_secs(1);
/// The time that [`AgentHandle::before_stop`] may add to a stop.
pub(crate) const STOP_WORK_MAX: Duration = Duration::from_secs(3);

/// A request to the driver.
pub enum Request {
    /// Runs a command and sends back its result.
    Command(Command, oneshot::Sender<Result<Answer, Failure>>),
    /// Reads the agent's state.
    Query(Box<dyn FnOnce(&Agent) + Send>),
    /// Reports when the changes to a subject so far are saved, or cannot be.
    Saved(Subject, oneshot::Sender<()>),
}

/// The result of a command, once the driver has sent it.
pub type Reply = oneshot::Receiver<Result<Answer, Failure>>;

/// The agent's exit status; `None` while it is running.
pub type ExitStatus = Option<Result<(), ApiError>>;

/// A cheaply cloneable connection to the driver.
#[derive(Clone, Debug)]
pub struct AgentHandle {
    /// The ID by which peers know this agent.
    pub node_id: NodeId,
    /// The source of the times that are passed to the core.
    pub clock: Clock,
    /// What the driver has published, so that a call need not wait for it.
    pub decisions: Opaque<Decisions>,
    requests: Opaque<mpsc::Sender<Request>>,
    status: watch::Receiver<ExitStatus>,
    /// Starts the work that precedes a stop. Each piece holds a receiver until it is done.
    stop_work: watch::Sender<bool>,
}

impl AgentHandle {
    /// Creates a handle and the driver's ends of its two channels.
    pub fn new(
        node_id: NodeId,
        clock: Clock,
    ) -> (Self, mpsc::Receiver<Request>, watch::Sender<ExitStatus>) {
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let requests = Opaque::new(requests);
        let (report, status) = watch::channel(None);
        let decisions = Opaque::new(Decisions::new(clock));
        let stop_work = watch::Sender::new(false);
        (Self { node_id, clock, decisions, requests, status, stop_work }, queue, report)
    }

    /// Reads the monotonic and wall time from the agent's clock.
    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Runs a command and turns its failure into an error about `subject`.
    #[boxed]
    pub async fn command(&self, subject: &str, command: Command) -> Result<Answer, ApiError> {
        match self.raw_command(command).await? {
            Ok(answer) => Ok(answer),
            Err(failure) => Err(self.explain(subject, &failure).await),
        }
    }

    /// Turns a failure into an error about `subject`.
    #[boxed]
    pub async fn explain(&self, subject: &str, failure: &Failure) -> ApiError {
        match self.detailed_error(subject, failure).await {
            Some(error) => error,
            None => self.plain_error(subject, failure).await,
        }
    }

    /// Describes a failure, and names whoever has not answered.
    #[boxed]
    pub async fn plain_error(&self, subject: &str, failure: &Failure) -> ApiError {
        let error = self.describe_failure(subject, failure).await;
        if !Silence::may_explain(failure) {
            return error;
        }
        let (now, failure) = (self.now(), failure.clone());
        match self.query(move |agent| Silence::behind(agent, now, &failure)).await {
            Ok(Some(silence)) => silence.explain(subject, error),
            _ => error,
        }
    }

    /// For an unknown name, a member is sent to its fleets first.
    async fn describe_failure(&self, subject: &str, failure: &Failure) -> ApiError {
        let error = problem::of_failure(self.node_id, subject, failure, self.now().wall);
        if !matches!(failure, Failure::NotFound { what, .. } if what.parse::<Name>().is_ok()) {
            return error;
        }
        let names = self.query(|agent| {
            let state = agent.fleet_state();
            let ledgers = state.ids(None).filter_map(|id| state.ledger(id));
            ledgers.map(|ledger| ledger.name().to_string()).collect::<Vec<_>>()
        });
        // Only the task that serves the request knows how its caller spells the program.
        let names = names.await.unwrap_or_default();
        let listings: Vec<_> =
            names.iter().map(|name| format!("{HOMING} fleet members {name}")).collect();
        match listings.as_slice() {
            [] => error,
            listings => error.hint(format!(
                "check the name: {}; for an agent outside the fleet: {HOMING} borrow LINE, or \
                 {HOMING} handshake TICKET",
                listings.join("; or: ")
            )),
        }
    }

    /// Describes a failure that the agent's state explains better: by a key of this agent or of the
    /// peer, or by the records of a name's claimants.
    #[boxed]
    pub async fn detailed_error(&self, subject: &str, failure: &Failure) -> Option<ApiError> {
        if let Some(error) = self.namesake_error(subject, failure).await {
            return Some(error);
        }
        if let Some(error) = self.version_error(subject, failure).await {
            return Some(error);
        }

        let now = self.now();
        let view = match *failure {
            Failure::Superseded { .. } => {
                return Some(problem::keys::replaced(
                    &self.query(Agent::key).await.ok()?.replaced_by?,
                ));
            }
            Failure::Ambiguous { ref name, ref claimants } => {
                let claimants = claimants.clone();
                let dated = self.query(move |agent| {
                    let issued = |id| agent.peer(now, id).record.map(|record| record.issued);
                    claimants.into_iter().map(|id| (id, issued(id))).collect()
                });
                return Some(problem::ambiguous(name, dated.await.ok()?, now.wall));
            }
            Failure::NotTrusted { peer, .. } | Failure::Refused { peer, .. } => {
                self.query(move |agent| agent.peer(now, peer)).await.ok()?
            }
            Failure::NotFound { .. } => self
                .view(subject)
                .await
                .filter(|view| view.record.as_ref().is_some_and(Record::is_retirement))?,
            _ => return None,
        };

        problem::keys::of_peer(subject, &view)
    }

    /// Describes a failure to reach a peer that was refused for its protocol version.
    async fn version_error(&self, subject: &str, failure: &Failure) -> Option<ApiError> {
        let (Failure::Offline { peer, .. } | Failure::NotTrusted { peer, .. }) = *failure else {
            return None;
        };
        let now = self.now();
        let mismatches = self.query(move |agent| agent.version_mismatches(now)).await.ok()?;
        let (_, who) = mismatches.into_iter().find(|(refused, _)| *refused == peer)?;
        let message = format!("{subject} speaks another version of the protocol");
        Some(ApiError::new(Code::VersionIncompatible, message).hint(who.advice(subject)))
    }

    /// Describes a failure to reach a peer by a name that another trusted peer claims too.
    async fn namesake_error(&self, subject: &str, failure: &Failure) -> Option<ApiError> {
        let (Failure::Offline { peer, .. }
        | Failure::NoRoute { peer, .. }
        | Failure::NotTrusted { peer, .. }
        | Failure::Retired { peer }) = *failure
        else {
            return None;
        };
        let (now, Ok(PeerRef::Name(name))) = (self.now(), peer_ref(subject)) else { return None };
        let view = self.query(move |agent| agent.peer(now, peer)).await.ok()?;
        let namesake = view.trusted_namesake.filter(|_| view.name.as_ref() == Some(&name))?;
        let error = problem::of_failure(self.node_id, subject, failure, now.wall);
        Some(problem::with_namesake(error, &name, namesake))
    }

    /// Runs a command, unless its answer is published. The outer error means that the agent has
    /// stopped.
    pub async fn raw_command(&self, command: Command) -> Result<Result<Answer, Failure>, ApiError> {
        if let Some(answer) = Question::of(&command).and_then(|it| self.decisions.answer(it)) {
            return Ok(Ok(answer));
        }
        self.call(|reply| Request::Command(command, reply)).await
    }

    /// Reads the agent's state on the driver's task, so `read` must be quick.
    pub async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Agent) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.call(|reply| Request::Query(Box::new(move |agent| drop(reply.send(read(agent))))))
            .await
    }

    /// Waits until the changes to `subject` so far are on disk, unless the store cannot be written.
    /// The agent's memory is ahead of the disk, so a query calls this before it shows work as done.
    #[boxed]
    pub async fn saved(&self, subject: Subject) -> Result<(), ApiError> {
        self.call(|reply| Request::Saved(subject, reply)).await
    }

    /// Returns the agent that a name or address means now, without asking the network.
    #[boxed]
    pub async fn holder(&self, peer: &str) -> Option<NodeId> {
        self.holder_endpoint(peer).await.map(|(holder, _)| holder)
    }

    /// Works like [`Self::holder`], and adds the endpoint at which that agent takes calls.
    #[boxed]
    pub async fn holder_endpoint(&self, peer: &str) -> Option<Holder> {
        let reference = peer_ref(peer).ok()?;
        if let Some(holder) = self.decisions.holder(&reference) {
            return Some(holder);
        }
        let decisions = self.decisions.clone();
        self.query(move |agent| decisions.resolve(agent, &reference)).await.ok()?
    }

    /// Describes the agent that a name or address means now, without asking the network.
    #[boxed]
    pub async fn view(&self, peer: &str) -> Option<PeerView> {
        let (now, reference) = (self.now(), peer_ref(peer).ok()?);
        let view = self.query(move |agent| {
            agent.resolve_locally(now, &reference).ok().map(|peer| agent.peer(now, peer))
        });
        view.await.ok()?
    }

    /// Returns whether `peer` is draining or has just drained, so that a successor may follow.
    #[boxed]
    pub async fn expects_successor(&self, peer: &str) -> bool {
        let (now, Ok(reference)) = (self.now(), peer_ref(peer)) else { return false };
        self.query(move |agent| agent.expects_successor(now, &reference)).await.unwrap_or(false)
    }

    /// Looks for a member. A bare name gets each fleet's suffix, so that no stranger is pinned to it.
    #[boxed]
    pub async fn ask_fleets(&self, reference: &PeerRef) -> Result<(), ApiError> {
        let now = self.now();
        let fleets = self.query(move |agent| agent.fleets(now)).await?;
        let fleets = fleets.into_iter().map(|fleet| fleet.ledger.name().clone());
        let candidates = match reference {
            PeerRef::Name(name) => fleets
                .map(|fleet| PeerRef::Member(MemberName { member: name.clone(), fleet }))
                .collect(),
            PeerRef::NodeId(_) | PeerRef::Address(_) if fleets.len() == 0 => Vec::new(),
            other => vec![other.clone()],
        };
        for peer in candidates {
            let lookup = Command::Resolve { peer, timeout: MEMBER_LOOKUP_MAX };
            let _ = self.raw_command(lookup).await?;
        }
        Ok(())
    }

    /// Looks up a peer's name and address.
    #[boxed]
    pub async fn summary(&self, peer: NodeId) -> Result<PeerSummary, ApiError> {
        if let Some((summary, _)) = self.decisions.caller(peer) {
            return Ok(summary);
        }
        let now = self.now();
        self.query(move |agent| crate::events::summary(agent, peer, now)).await
    }

    /// Looks up a caller's name and address, and its memberships in this agent's fleets.
    #[boxed]
    pub async fn caller(&self, peer: NodeId) -> Result<Caller, ApiError> {
        if let Some(caller) = self.decisions.caller(peer) {
            return Ok(caller);
        }
        let now = self.now();
        self.query(move |agent| read_caller(agent, now, peer)).await
    }

    /// Adds work to a planned stop. It starts once the running requests have ended, while the agent
    /// is draining and still connected. All such work runs concurrently for up to
    /// [`STOP_WORK_MAX`]. A stop without a grace period skips it.
    pub fn before_stop(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut is_due = self.stop_work.subscribe();
        self.spawn(async move {
            if is_due.wait_for(|is_due| *is_due).await.is_ok() {
                work.await;
            }
            drop(is_due);
        });
    }

    /// Runs the work that was added with [`Self::before_stop`].
    #[boxed]
    pub async fn run_stop_work(&self) {
        self.stop_work.send_replace(true);
        let _ = tokio::time::timeout(STOP_WORK_MAX, self.stop_work.closed()).await;
    }

    /// Asks the agent to stop, without waiting for it.
    pub async fn request_stop(&self) {
        let _ = self.requests.send(Request::Command(Command::Stop, oneshot::channel().0)).await;
    }

    /// Returns a future that completes when the agent has stopped.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut status = self.status.clone();
        async move { drop(status.wait_for(Option::is_some).await) }
    }

    /// Runs a background task until it completes or the agent stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let ended = self.ended();
        task::spawn(async move {
            tokio::select! { () = task => {}, () = ended => {} }
        });
    }

    /// Returns the error that stopped the agent, if any.
    pub fn failure(&self) -> Option<ApiError> {
        self.status.borrow().clone()?.err()
    }

    async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, ApiError> {
        let (reply, answer) = oneshot::channel();
        // A request that cannot be queued is dropped, which also closes `reply`.
        let _ = self.requests.send(request(reply)).await;
        self.receive(answer).await
    }

    /// Awaits a reply from the driver; the error means that the agent has stopped.
    pub async fn receive<T>(&self, reply: oneshot::Receiver<T>) -> Result<T, ApiError> {
        reply.await.map_err(|_| self.failure().unwrap_or_else(problem::stopping))
    }
}

/// Parses a peer reference typed by a user. Callers that accept a tag check for one first.
pub fn peer_ref(text: &str) -> Result<PeerRef, ApiError> {
    if let Some(tag) = tag_ref(text)? {
        let fleet = tag.fleet.as_ref().map_or_default(|fleet| format!(" {fleet}"));
        return Err(ApiError::new(
            Code::Usage,
            format!("this needs one agent, but {tag} is a tag"),
        )
        .why("a tag stands for a different member from one call to the next")
        .hint(format!(
            "name one of its members: {HOMING} fleet members{fleet} --tag {}",
            tag.tag
        )));
    }
    homing_os::spelling::peer(text).parse().map_err(|e: homing_types::name::LabelError| {
        homing_os::spelling::invalid_peer(text, e.to_string())
    })
}

/// Binds the fields of the answer that a command gives, and returns an error for any other answer.
#[macro_export]
macro_rules! expect_answer {
    ($expected:pat = $answer:expr) => {
        let answer = $answer;
        let $expected = answer else {
            let message = format!("unexpected answer: {answer:?}");
            return Err(homing_api::ApiError::new(homing_api::Code::Internal, message));
        };
    };
}
pub use expect_answer;

/// Runs a change to its end even if its caller leaves, so that a file and the memory stay in step.
pub async fn uninterrupted<T: Send + 'static>(
    change: impl Future<Output = T> + Send + 'static,
) -> Result<T, ApiError> {
    task::spawn(HomeFlag::current().scope(change)).await.map_err(|_| problem::stopping())
}

/// Runs blocking work off the async threads.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let work = HomeFlag::current().scope_blocking(work);
    tokio::task::spawn_blocking(work).await.map_err(|_| problem::stopping())
}
