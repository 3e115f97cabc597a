//! Runs the [router](Router): opens its legs, and carries messages to and from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_api::client::RawStream;
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code};
use homing_mcp::moves::router::{Outgoing, Output, Router};
use homing_mcp_client::client::http_session::HttpSession;
use homing_mcp_client::client::route::{Event, Input};
use homing_mcp_client::client::transport;
use homing_mcp_client::tunnel::Holder;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connect::TransportArgs;
use super::http::HostRoute;
use super::leg::Leg;
use super::limits::{BACKLOG_MAX, LEG_QUEUE_MAX, QUEUE_MAX, RETRY_DELAY, SILENT_LEGS_MAX};
use super::remote::{Remote, is_fatal};
use super::stdio;
use crate::output;

pub(super) struct Driver<'a> {
    remote: Arc<Remote>,
    args: &'a TransportArgs,
    router: Router,
    /// The legs whose transports still run.
    legs: BTreeMap<u32, Transport>,
    events: mpsc::Receiver<(u32, Event)>,
    reporter: mpsc::Sender<(u32, Event)>,
    /// The search for the next leg's server.
    opening: JoinSet<Result<RawStream, ApiError>>,
    /// The session of the latest leg, unless that uses stdio.
    http: Option<Arc<HttpSession>>,
    /// The agent of the latest leg.
    member: String,
    releases: JoinSet<()>,
    /// Whether the latest leg's service forbids a replay.
    is_sticky: bool,
    /// Whether the next leg opens before a message needs it, so that notifications keep coming.
    is_eager: bool,
    /// The legs in a row whose servers have said nothing.
    silent_legs: u32,
    has_input_ended: bool,
}

struct Transport {
    /// `None` once the leg has been closed.
    inputs: Option<mpsc::Sender<Input>>,
    /// The stream of a stdio server.
    stream_id: Option<u64>,
    knows_of_end: bool,
}

impl<'a> Driver<'a> {
    pub(super) fn new(remote: Arc<Remote>, args: &'a TransportArgs) -> Self {
        let (reporter, events) = mpsc::channel(QUEUE_MAX);
        Self {
            router: Router::new(remote.retry),
            remote,
            args,
            legs: BTreeMap::new(),
            events,
            reporter,
            opening: JoinSet::new(),
            http: None,
            member: String::new(),
            releases: JoinSet::new(),
            is_sticky: false,
            is_eager: false,
            silent_legs: 0,
            has_input_ended: false,
        }
    }

    /// Forwards messages until the client's input ends or the server is lost for good.
    pub(super) async fn run(&mut self) -> Result<(), ApiError> {
        let result = self.forward().await;
        if let Err(error) = &result {
            self.router.fail_all(error);
            self.perform().await;
        }
        result
    }

    /// Makes the peers stop the server processes, and asks HTTP servers to release their sessions.
    pub(super) async fn close(&mut self) {
        for transport in self.legs.values_mut() {
            transport.inputs = None;
            if let Some(id) = transport.stream_id {
                self.remote.tunnel.client.abort_stream(id).await.ok();
            }
        }
        self.legs.retain(|_, transport| transport.stream_id.is_none());
        self.set_http(None);
        while !self.legs.is_empty() {
            if let Some((number, Event::Ended(..))) = self.events.recv().await {
                self.legs.remove(&number);
            }
        }
        while self.releases.join_next().await.is_some() {}
    }

    async fn forward(&mut self) -> Result<(), ApiError> {
        let client = self.remote.client.clone();
        let stream = self.remote.open().await?;
        self.start_leg(stream).await?;

        loop {
            self.check_host().await?;
            self.perform().await;
            if self.has_input_ended && self.router.waiting() == 0 {
                if self.legs.is_empty() {
                    return Ok(());
                }
                self.announce_end();
            } else if self.router.waiting() > 0 || self.is_eager {
                self.find_server();
            }

            // While the backlog is full, the client's input is not read, so that it cannot pile up
            // here.
            let is_full = self.backlog() >= BACKLOG_MAX;
            tokio::select! {
                Some((number, event)) = self.events.recv() => self.handle_event(number, event)?,
                Some(Ok(opened)) = self.opening.join_next() => match opened {
                    Ok(stream) => self.start_leg(stream).await?,
                    Err(error) => self.give_up(error)?,
                },
                message = client.next(), if !self.has_input_ended && !is_full => match message {
                    Some(message) => self.router.handle_input(message),
                    None => {
                        self.has_input_ended = true;
                        self.router.handle_input_end();
                    }
                },
                () = async { sleep(RETRY_DELAY).await }, if is_full => {}
            }
        }
    }

    /// Keeps new work from a stdio server whose host drains. Over HTTP, the host turns it away.
    ///
    /// It asks before every message, because a drain may have begun since the last one. That costs
    /// one request to the local daemon. A session that cannot move uses its host to the end.
    async fn check_host(&mut self) -> Result<(), ApiError> {
        if self.router.waiting() > 0
            && self.remote.retry
            && let Some(number) = self.router.ready_leg()
            && let Some(stream_id) = self.legs.get(&number).and_then(|it| it.stream_id)
            && self.may_replay()
            && !self.router.is_opening()
            && self.remote.is_leaving(stream_id).await
        {
            self.router.handle_left(number);
            return self.on_loss(self.remote.tunnel.host_is_leaving());
        }
        Ok(())
    }

    async fn perform(&mut self) {
        while let Some(output) = self.router.poll_output() {
            match output {
                Output::Client(message) => self.remote.client.deliver(message).await,
                Output::Server(number, outgoing) => self.send(number, outgoing),
                Output::Close(number) => {
                    if let Some(transport) = self.legs.get_mut(&number) {
                        transport.inputs = None;
                    }
                }
            }
        }
    }

    fn send(&self, number: u32, outgoing: Outgoing) {
        if let Some(inputs) = self.legs.get(&number).and_then(|it| it.inputs.as_ref()) {
            inputs.try_send(Input::Message(outgoing)).ok();
        }
    }

    /// Passes on the end of the client's input, before which some servers hold their output back.
    fn announce_end(&mut self) {
        // With several legs, a request can still pass from one to another.
        let is_alone = self.legs.len() == 1;
        for transport in self.legs.values_mut().filter(|it| is_alone && !it.knows_of_end) {
            let inputs = transport.inputs.as_ref();
            transport.knows_of_end = inputs.is_some_and(|it| it.try_send(Input::End).is_ok());
        }
    }

    /// Counts the messages that no transport has taken yet.
    fn backlog(&self) -> usize {
        let queues = self.legs.values().filter_map(|transport| transport.inputs.as_ref());
        self.router.waiting() + queues.map(|it| LEG_QUEUE_MAX - it.capacity()).sum::<usize>()
    }

    fn find_server(&mut self) {
        if self.router.has_current() || !self.opening.is_empty() {
            return;
        }
        let remote = self.remote.clone();
        // The first attempt is immediate, and the delay then doubles.
        let delay = RETRY_DELAY * (2_u32.pow(self.silent_legs.saturating_sub(1)) - 1);
        self.opening.spawn(async move {
            sleep(delay).await;
            remote.open().await
        });
    }

    async fn start_leg(&mut self, stream: RawStream) -> Result<(), ApiError> {
        // An HTTP session can be resumed only with the member that holds it.
        let resumed = self.http.clone().filter(|it| it.can_resume() && self.member == stream.peer);
        if resumed.is_none() && !self.may_replay() {
            return self.end_session();
        }

        self.is_eager = false;
        self.member.clone_from(&stream.peer);
        let number = self.router.handle_opened(resumed.is_some());
        let leg = Leg { number, remote: self.remote.clone(), events: self.reporter.clone() };
        let (sender, inputs) = mpsc::channel(LEG_QUEUE_MAX);
        let TransportArgs { http, path } = self.args;
        let is_http = *http || path.is_some() || stream.protocol == Protocol::Http;
        let stream_id = (!is_http).then_some(stream.id);
        let transport = Transport { inputs: Some(sender), stream_id, knows_of_end: false };
        self.legs.insert(number, transport);
        self.is_sticky = self.remote.is_sticky(stream.id).await;

        if is_http {
            // HTTP servers close idle connections, so each request opens a stream of its own.
            let route = Arc::new(HostRoute { leg, holder: Holder::of(&stream) });
            let session = resumed.unwrap_or_else(|| HttpSession::new(route.clone(), path.clone()));
            self.set_http(Some(session.clone()));
            tokio::spawn(transport::run(route, session, inputs));
        } else {
            self.set_http(None);
            tokio::spawn(stdio::run(leg, stream, inputs));
        }
        Ok(())
    }

    fn set_http(&mut self, session: Option<Arc<HttpSession>>) {
        while self.releases.try_join_next().is_some() {}
        if let Some(earlier) = std::mem::replace(&mut self.http, session) {
            self.releases.spawn(earlier.release());
        }
    }

    fn may_replay(&self) -> bool {
        let has_state = self.is_sticky && self.http.as_ref().is_none_or(|it| it.has_state());
        self.router.may_move(has_state)
    }

    /// Reports a session that must not be replayed. Work that still runs can finish first.
    fn end_session(&mut self) -> Result<(), ApiError> {
        let why = if self.is_sticky {
            "the service is sticky, and a new session would not have its state"
        } else {
            "it has too many settings to replay"
        };
        let message = format!("the MCP session with {} has ended", self.remote.tunnel.peer);
        let error = ApiError::new(Code::StreamBroken, message).why(why).hint("connect again");
        if self.has_open_leg() { self.give_up(error) } else { Err(error) }
    }

    fn has_open_leg(&self) -> bool {
        self.legs.values().any(|transport| transport.inputs.is_some())
    }

    /// Stops looking for a server. Over HTTP, or while work runs, the next message tries again.
    fn give_up(&mut self, error: ApiError) -> Result<(), ApiError> {
        if is_fatal(&error) || (self.http.is_none() && !self.has_open_leg()) {
            return Err(error);
        }
        self.is_eager = false;
        self.silent_legs = 0;
        self.router.fail_waiting(&error);
        Ok(())
    }

    fn handle_event(&mut self, number: u32, event: Event) -> Result<(), ApiError> {
        let is_current = self.router.is_current(number);
        match event {
            Event::Output(message, _) => {
                if is_current {
                    self.silent_legs = 0;
                }
                if let Err(error) = self.router.handle_output(number, message) {
                    return self.on_end(number, error);
                }
            }
            Event::Warning(text) => output::inform(&format!("warning: {text}")),
            Event::Reply(message) => self.send(number, Outgoing { message, is_movable: false }),
            Event::Left(unread, error) => {
                let has_failed = unread.is_some();
                if let Some(message) = unread {
                    self.router.handle_unread(number, message, &error);
                }
                self.router.handle_left(number);
                self.is_eager |= is_current;
                if is_current && has_failed {
                    return self.on_loss(error);
                }
            }
            Event::Failure(_, error) if is_current && self.router.ready_leg().is_none() => {
                return self.on_end(number, error);
            }
            Event::Failure(id, error) => self.router.handle_failure(number, &id, &error),
            Event::Ended(result, mut inputs) => {
                self.legs.remove(&number);
                let Err(error) = result else {
                    if self.router.is_awaited(number) {
                        output::inform(
                            "warning: the server exited without answering every request",
                        );
                    }
                    self.router.forget(number);
                    return Ok(());
                };

                // What is still in the leg's queue has never reached the server.
                while let Ok(Input::Message(outgoing)) = inputs.try_recv() {
                    self.router.handle_unread(number, outgoing.message, &error);
                }
                return self.on_end(number, error);
            }
        }
        Ok(())
    }

    fn on_end(&mut self, number: u32, error: ApiError) -> Result<(), ApiError> {
        let was_current = self.router.is_current(number);
        self.router.handle_ended(number, &error);
        if !was_current {
            // A script learns from the exit code that its only stream has failed.
            let was_only = self.http.is_none() && !self.remote.retry;
            return if was_only { Err(error) } else { Ok(()) };
        }
        self.is_eager = self.remote.retries(&error);
        if self.http.is_none() && !self.may_replay() && self.is_eager {
            return self.end_session();
        }
        if self.is_eager { self.on_loss(error) } else { self.give_up(error) }
    }

    /// Counts the loss of the current leg.
    fn on_loss(&mut self, error: ApiError) -> Result<(), ApiError> {
        self.silent_legs += 1;
        // Without `--retry`, one leg may try to resume the session, and one to open another.
        let limit = if self.remote.retry { SILENT_LEGS_MAX } else { 2 };
        if self.silent_legs > limit {
            return self.give_up(error);
        }
        output::inform(&format!("{error}; reconnecting"));
        Ok(())
    }
}
