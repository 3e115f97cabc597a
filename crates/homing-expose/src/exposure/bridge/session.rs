//! One server process and the HTTP responses that wait for it.
//!
//! A session ends on DELETE, when its process exits, when it has been idle for too long, when its
//! peer loses trust, when its service is removed or restarted, or when it is idle and its slot is
//! needed. The table of sessions spans all services, as the limits on processes do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_mcp::message::Message;
use homing_os::task;
use homing_streams::lines;
use homing_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{sleep, timeout};
use tracing::{Span, debug};

use super::limits::{CHECK_PERIOD, INPUT_QUEUE_MAX, OUTPUT_QUEUE_MAX, STALL_MAX};
use super::routes::{Delivery, Route, Routes};
use crate::exposure::process::{Labels, Process, ProcessLimit, Slot, Slots};

static SESSIONS: Mutex<BTreeMap<Key, Arc<Session>>> = Mutex::new(BTreeMap::new());

/// Identifies a session. It includes the peer, so another peer cannot use a session's ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) bridge: u64,
    pub(super) peer: NodeId,
    /// The value of `Mcp-Session-Id`, or `None` for the peer's stateless requests.
    pub(super) id: Option<String>,
}

/// A line for the process, and the share of the memory budget that it occupies.
type Input = (String, Option<Arc<OwnedSemaphorePermit>>);

pub(super) struct Session {
    key: Key,
    /// What the process was told of its caller.
    pub(super) labels: Labels,
    agent: AgentHandle,
    routes: Mutex<Routes>,
    next_route: AtomicU64,
    input: mpsc::Sender<Input>,
    closing: Notify,
    /// Closed once the process has exited.
    running: watch::Receiver<()>,
}

/// The server's messages for one HTTP response.
pub(super) struct Outlet {
    session: Arc<Session>,
    number: u64,
    pub(super) messages: mpsc::Receiver<Message>,
}

/// Takes a slot for a process. At a limit, it first ends the session that is least likely to be missed.
pub(crate) async fn reserve_slot(slots: &Slots, peer: NodeId) -> Result<Slot, ProcessLimit> {
    // Another request may take the slot that this one has freed. Each round ends one session.
    loop {
        let limit = match slots.take(peer) {
            Ok(slot) => return Ok(slot),
            Err(limit) => limit,
        };
        let candidates =
            Session::all(|key| matches!(limit, ProcessLimit::Total(_)) || key.peer == peer);
        let idle =
            candidates.iter().filter_map(|s| Some((s.routes().claim(s.agent.clock.mono())?, s)));
        let (_, weakest) = idle.min_by_key(|(claim, _)| *claim).ok_or(limit)?;
        debug!(reason = %limit, "waiting for an idle MCP session to end");
        weakest.close();
        weakest.running.clone().changed().await.ok();
    }
}

impl Session {
    pub(super) fn start(
        key: Key,
        labels: Labels,
        process: Process,
        agent: AgentHandle,
    ) -> Arc<Self> {
        let (input, queue) = mpsc::channel(INPUT_QUEUE_MAX);
        let (exited, running) = watch::channel(());
        let routes = Mutex::new(Routes::new(agent.clock.mono(), key.id.is_none()));
        let (next_route, closing) = (AtomicU64::new(0), Notify::new());
        let session =
            Arc::new(Self { key, labels, agent, routes, next_route, input, closing, running });
        table().insert(session.key.clone(), session.clone());
        // The session keeps the span of the call that has opened it.
        task::spawn_in(Span::current(), session.clone().run(process, queue, exited));
        session
    }

    pub(super) fn find(key: &Key) -> Option<Arc<Self>> {
        table().get(key).cloned()
    }

    pub(super) fn all(wanted: impl Fn(&Key) -> bool) -> Vec<Arc<Self>> {
        table().values().filter(|session| wanted(&session.key)).cloned().collect()
    }

    /// Makes the session unknown at once, and stops its process.
    pub(super) fn close(&self) {
        // A newer stateless process may have the same key.
        table().retain(|_, session| !std::ptr::eq(&**session, self));
        self.closing.notify_one();
    }

    pub(super) fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock()
    }

    /// Sends the messages of a POST to the process.
    pub(super) async fn post(
        self: &Arc<Self>,
        mut messages: Vec<Message>,
        has_events: bool,
        memory: OwnedSemaphorePermit,
    ) -> Result<Outlet, ApiError> {
        let (route, outlet) = self.open_route(has_events);
        for message in &mut messages {
            self.routes().on_input(&route, message)?;
        }
        debug!("waiting for the MCP server");
        let memory = Arc::new(memory);
        for message in messages {
            self.input.send((message.line, Some(memory.clone()))).await.map_err(|_| ended())?;
        }
        Ok(outlet)
    }

    /// Opens the stream for the server's own messages.
    pub(super) fn listen(self: &Arc<Self>) -> Result<Outlet, ApiError> {
        let (route, outlet) = self.open_route(true);
        self.routes().listen(route)?;
        if self.input.is_closed() { Err(ended()) } else { Ok(outlet) }
    }

    fn open_route(self: &Arc<Self>, has_events: bool) -> (Route, Outlet) {
        let (output, messages) = mpsc::channel(OUTPUT_QUEUE_MAX);
        let number = self.next_route.fetch_add(1, Ordering::Relaxed);
        (Route { number, output, has_events }, Outlet { session: self.clone(), number, messages })
    }

    fn release(&self, number: u64) {
        let mut routes = self.routes();
        let cancellations = routes.release(self.agent.clock.mono(), number);
        // The client was refused or has left, and nobody else knows this session.
        let is_abandoned = !routes.is_established && routes.is_idle();
        drop(routes);
        for cancellation in cancellations {
            self.tell(cancellation);
        }
        if is_abandoned {
            self.close();
        }
    }

    /// Queues a message of our own, unless the process has stopped reading.
    fn tell(&self, message: Message) {
        self.input.try_send((message.line, None)).ok();
    }

    async fn run(
        self: Arc<Self>,
        mut process: Process,
        mut queue: mpsc::Receiver<Input>,
        _exited: watch::Sender<()>,
    ) {
        let (stdout, mut stdin) = tokio::io::split(&mut process.program);
        let restarting = process.watch.restarting();
        let stdout = process.watch.read(stdout, true);

        let error = tokio::select! {
            () = restarting => ApiError::new(Code::StreamBroken, "the MCP server was restarted"),
            () = self.read(stdout) => {
                self.routes().has_crashed = true;
                ApiError::new(Code::StreamBroken, "the MCP server ended unexpectedly")
                    .hint("on the server's machine: homing logs --service NAME")
            }
            never = write(&mut queue, &mut stdin) => match never {},
            () = self.closing.notified() => ended(),
            () = self.expiry() => {
                debug!("the MCP session is idle, or its peer is no longer trusted");
                ended()
            }
        };

        debug!(reason = %error, "closing an MCP session");
        stdin.shutdown().await.ok();
        self.close();

        // From here on `post` fails, so no request can be left without a response.
        drop(queue);
        process.watch.owes_answer = self.routes().has_tool_call();
        let failures = self.routes().fail_all(&error);

        // The process is stopped meanwhile, so that a client that does not read cannot keep it
        // alive.
        let failing = async {
            for (route, failure) in failures {
                timeout(CHECK_PERIOD, route.output.send(failure)).await.ok();
            }
        };
        tokio::join!(failing, process.stop(true));
    }

    /// Delivers the server's output until it ends.
    async fn read(&self, stdout: impl AsyncRead + Unpin) {
        let mut stdout = BufReader::new(stdout);
        while let Ok(Some(frame)) = lines::read_frame(&mut stdout).await {
            if let Some(error) = &frame.defect {
                debug!(%error, "dropped output of an MCP server");
            }
            let (onward, back) = frame.into_deliveries();
            for reply in back {
                self.tell(reply);
            }
            for message in onward {
                self.deliver(message).await;
            }
        }
    }

    async fn deliver(&self, message: Message) {
        let delivery = self.routes().on_output(message);
        match delivery {
            Some(Delivery::Client(route, message)) => {
                let sent = timeout(STALL_MAX, route.output.send(message)).await;
                if sent.is_err() {
                    debug!("dropped an MCP client that has stopped reading");
                    self.release(route.number);
                }
            }
            Some(Delivery::Server(reply)) => self.tell(reply),
            None => {}
        }
    }

    /// Resolves when the session has been idle for too long, or its peer is no longer trusted.
    async fn expiry(&self) {
        loop {
            sleep(CHECK_PERIOD).await;
            let (now, peer) = (self.agent.now(), self.key.peer);
            self.routes().forget_abandoned(now.mono);
            let facts = self.agent.query(move |agent| {
                let is_trusted = agent.access(now, peer).relation().is_trusted();
                (is_trusted, !agent.peer(now, peer).links.is_empty())
            });
            let (is_trusted, is_linked) = facts.await.unwrap_or_default();
            let is_own = peer == self.agent.node_id;
            self.routes().note_link(is_own || is_linked);
            let is_allowed = is_own || is_trusted;
            if !is_allowed || self.routes().is_expired(now.mono) {
                return;
            }
        }
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.session.release(self.number);
    }
}

async fn write(queue: &mut mpsc::Receiver<Input>, stdin: &mut (impl AsyncWrite + Unpin)) -> ! {
    loop {
        let (line, _memory) = queue.recv().await.expect("the session owns a sender");
        // If the process has exited, the end of its output says so.
        lines::write_line(stdin, line).await.ok();
    }
}

fn ended() -> ApiError {
    ApiError::new(Code::StreamBroken, "the MCP session has ended")
}

fn table() -> MutexGuard<'static, BTreeMap<Key, Arc<Session>>> {
    SESSIONS.lock()
}
