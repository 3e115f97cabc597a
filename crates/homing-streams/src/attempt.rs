//! Waits for one peer, for its link and then for a stream, as long as an [`Attempt`] allows.
//!
//! This file gathers the [`Evidence`] by which [`judge`] tells a busy peer from a silent one.

use std::time::Duration;

use futures_util::future::join;
use homing_api::{ApiError, Code};
use homing_control::agent::peer_ref;
use homing_control::problem;
use homing_core::io::DialTarget;
use homing_core::message::Refusal;
use homing_core::{Answer, Command, Failure};
use homing_os::boxed;
use homing_retry::{
    Attempt, Call, CallLimit, Cause, Evidence, FirstBytes, SILENCE_MIN, Setback, judge,
};
use homing_transport::StreamError;
use homing_types::{Mono, NodeId, Service};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::attestation::wire::{self, Request};
use crate::dialer::{CORE_AHEAD, Callee, Dialer, Failed};
use crate::streams::Stream;

/// What arrives this soon after a wait began may have been sent by a peer that has died since.
const IN_FLIGHT_MAX: Duration = Duration::from_millis(250);

/// How long the core's answer is awaited after the deadline, because it names the cause.
const CORE_LATENESS_MAX: Duration = Duration::from_millis(500);

/// The time allowed for asking a peer why it refused a call.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The moment from which signs of life count.
#[derive(Clone, Copy)]
pub(crate) struct Since {
    time: Mono,
    stream_id: u64,
}

impl Dialer {
    /// Pings a peer, and waits for a busy one as a stream would.
    #[boxed]
    pub async fn ping(&self, name: &str, limit: CallLimit) -> Result<Answer, ApiError> {
        let clock = self.agent.clock;
        let callee = Callee::as_written(name);
        let mut attempt = Call::new(limit).attempt(clock.mono());
        loop {
            let timeout = attempt.period(clock.mono());
            let ping = Command::Ping { peer: peer_ref(name)?, timeout };
            let failed = match self.ask_core(callee, ping, &attempt).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            self.pause_after(callee, failed, &mut attempt).await.map_err(|failed| failed.error)?;
        }
    }

    /// Opens a stream to one peer, without waiting for its successor.
    pub(crate) async fn attempt(
        &self,
        callee: Callee<'_>,
        service: &Service,
        mut attempt: Attempt,
    ) -> Result<Stream, Failed> {
        let began = self.agent.clock.mono();
        loop {
            let failed = match self.connect_once(callee, service, &mut attempt, began).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => Box::pin(self.of_stream(callee, service, error, &attempt)).await,
                Err(failed) => return Err(failed),
            };
            if attempt.first_bytes().is_some_and(FirstBytes::may_have_arrived) {
                return Err(failed);
            }
            self.pause_after(callee, failed, &mut attempt).await?;
        }
    }

    /// Waits for a link, and then for the answer to one stream. The outer error ends the attempt.
    async fn connect_once(
        &self,
        callee: Callee<'_>,
        service: &Service,
        attempt: &mut Attempt,
        began: Mono,
    ) -> Result<Result<Stream, StreamError>, Failed> {
        let clock = self.agent.clock;
        let since = Since { time: began, stream_id: self.streams.next_id() };
        let answer = self.link(callee, service, attempt).await?;
        let Answer::Connected { peer, target, .. } = answer else {
            let message = format!("unexpected answer: {answer:?}");
            return Err(ApiError::new(Code::Internal, message).into());
        };

        // The link may lead to a successor, while the work is still with the draining instance.
        if attempt.continues()
            && let Some(stream) =
                Box::pin(self.open_at_predecessor(peer, &target, service, attempt)).await
        {
            return Ok(Ok(stream));
        }

        attempt.on_linked(clock.mono());
        // The attempt ends first, since it knows more about the cause than the transport.
        let patience = attempt.left(clock.mono()) + SILENCE_MIN;
        // A stream that the peer is holding must not be opened a second time.
        let opening = Box::pin(self.open(peer, &target, service, attempt.clone(), patience));

        // The opening must be polled throughout. It queues for the peer's connection, and every
        // later stream would wait while it does not take its turn.
        tokio::select! {
            biased;
            opened = opening => opened.map_err(Failed::from),
            failed = self.until_given_up(callee, peer, &target, service, attempt, since) => {
                Err(failed)
            }
        }
    }

    /// Looks for signs of life after each period, and returns the failure that ends the attempt.
    async fn until_given_up(
        &self,
        callee: Callee<'_>,
        peer: NodeId,
        target: &DialTarget,
        service: &Service,
        attempt: &mut Attempt,
        mut since: Since,
    ) -> Failed {
        let acknowledgements = || self.transport.stream_acknowledgements(target);
        let mut is_first_period = true;
        loop {
            // Acknowledgements are counted only after a moment, because the first ones may come
            // from a peer that has died since.
            let period = async {
                let rest = || attempt.period(self.agent.clock.mono());
                sleep(rest().min(IN_FLIGHT_MAX)).await;
                let count = acknowledgements();
                sleep(rest()).await;
                count
            };

            // The link may have ended since. The core dials again, and asks the relay about the
            // peer, only while a command waits.
            let relink = async {
                if is_first_period {
                    return None;
                }
                Box::pin(self.ask_for_link(callee, service, attempt)).await.err()
            };
            let (count, unlinked) = join(period, relink).await;

            // A stuck daemon acknowledges for ever. Its link is closed in the end, which must count.
            let is_linked = unlinked.is_none();
            let is_acknowledged = || is_linked && acknowledgements() > count;
            let failed = match unlinked.filter(|failed| failed.setback == Setback::Busy) {
                Some(failed) => self.of_report(callee, failed).await,
                None => self.of_delay(callee, peer, since, is_acknowledged).await,
            };

            // The next period needs signs of life of its own.
            is_first_period = false;
            since.stream_id = self.streams.next_id();
            if let Err(failed) = self.pause(failed, attempt).await {
                return failed;
            }
        }
    }

    /// Asks the core for a link. A dial outlives its command, so asking again loses nothing.
    async fn link(
        &self,
        callee: Callee<'_>,
        service: &Service,
        attempt: &mut Attempt,
    ) -> Result<Answer, Failed> {
        debug!("waiting for a link to the peer");
        loop {
            match self.ask_for_link(callee, service, attempt).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => self.pause_after(callee, failed, attempt).await?,
            }
        }
    }

    async fn ask_for_link(
        &self,
        callee: Callee<'_>,
        service: &Service,
        attempt: &Attempt,
    ) -> Result<Answer, Failed> {
        let timeout = attempt.period(self.agent.clock.mono()).saturating_sub(CORE_AHEAD);
        let peer = peer_ref(callee.peer)?;
        let command = Command::Connect { peer, service: service.clone(), timeout };
        self.ask_core(callee, command, attempt).await
    }

    /// Judges what the core or the peer has said, and then works like [`Self::pause`].
    async fn pause_after(
        &self,
        callee: Callee<'_>,
        failed: Failed,
        attempt: &mut Attempt,
    ) -> Result<(), Failed> {
        let failed = self.of_report(callee, failed).await;
        self.pause(failed, attempt).await
    }

    /// Returns when the attempt goes on, or returns the failure if it does not.
    async fn pause(&self, failed: Failed, attempt: &mut Attempt) -> Result<(), Failed> {
        let Some(pause) = attempt.on_setback(self.agent.clock.mono(), failed.setback) else {
            return Err(failed);
        };
        debug!(reason = ?failed.setback, error = %failed.error, "still waiting for the peer");
        if !pause.is_zero() {
            sleep(pause).await;
        }
        Ok(())
    }

    async fn ask_core(
        &self,
        callee: Callee<'_>,
        command: Command,
        attempt: &Attempt,
    ) -> Result<Answer, Failed> {
        self.transport.on_call();
        let limit = attempt.left(self.agent.clock.mono()) + CORE_LATENESS_MAX;
        let Ok(outcome) = timeout(limit, self.agent.raw_command(command)).await else {
            let message = format!("this agent is too busy to call {}", callee.label);
            return Err(busy(ApiError::new(Code::Timeout, message).hint(LONGER_TIMEOUT)));
        };
        let failure = match outcome? {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        let error = self.explain_failure(callee.label, &failure).await;
        if error.code == Code::Timeout && self.exchanges.delay(callee.peer).await {
            return Err(busy(attesting(callee.label)));
        }
        Err(if matches!(failure, Failure::Busy { .. }) { busy(error) } else { error.into() })
    }

    async fn of_report(&self, callee: Callee<'_>, failed: Failed) -> Failed {
        let evidence = Evidence { reported: Some(failed.setback), ..Evidence::default() };
        Box::pin(self.conclude(callee, evidence, failed.error)).await
    }

    /// Finds out why a linked peer has neither accepted nor refused a stream.
    async fn of_delay(
        &self,
        callee: Callee<'_>,
        peer: NodeId,
        since: Since,
        is_acknowledged: impl FnOnce() -> bool,
    ) -> Failed {
        let label = callee.label;
        let began = since.time;
        let mut evidence = Evidence {
            waited: self.agent.clock.mono().since(began),
            is_attesting: self.exchanges.delay(callee.peer).await,
            has_accepted_another: peer == self.agent.node_id
                || self.streams.has_opened(peer, since.stream_id),
            ..Evidence::default()
        };

        // A crowd of waiting calls would add its queries to the load of the core.
        if judge(&evidence).cause == Cause::Silence {
            let now = self.agent.now();
            let is_busy = self.agent.query(move |agent| agent.is_busy(now, peer, began)).await;
            evidence.core_says_busy = is_busy.unwrap_or(false);
            // This comes last, because the core's answer may have taken long.
            evidence.has_acknowledged = is_acknowledged();
        }

        let error = match judge(&evidence).cause {
            Cause::Attestation => attesting(label),
            Cause::ShortTimeout => problem::timeout_too_short(label),
            Cause::Queue => {
                let message = format!("{label} is too busy to accept a stream");
                ApiError::new(Code::Timeout, message)
                    .hint("try again, with fewer connections at once")
            }
            Cause::Overload => problem::timeout_too_short(label)
                .why("it, its relay or this agent may be overloaded, or the path may have changed"),
            Cause::Silence | Cause::Reported(_) => {
                self.with_own_fault(problem::silent(label, evidence.waited))
            }
        };
        Box::pin(self.conclude(callee, evidence, error)).await
    }

    /// Returns whether this agent reaches no relay, hears no peer, and has no stand-in left to try.
    pub(crate) async fn is_isolated(&self) -> bool {
        self.transport.is_cut_off()
            && !self.agent.query(|agent| agent.awaits_stand_in()).await.unwrap_or(false)
    }

    /// Adds the evidence about this agent's own network, which the error names if it is to blame.
    async fn conclude(
        &self,
        callee: Callee<'_>,
        mut evidence: Evidence,
        error: ApiError,
    ) -> Failed {
        evidence.is_isolated = self.is_isolated().await;
        let mut view = None;
        if judge(&evidence).setback == Setback::CutOff {
            view = self.agent.view(callee.peer).await;
            evidence.has_link = view
                .as_ref()
                .is_some_and(|view| !view.links.is_empty() || view.node_id == self.agent.node_id);
        }
        let judgement = judge(&evidence);
        // The error for silence names the relays already.
        let error = if judgement.setback != Setback::CutOff
            || judgement.cause.setback() == Setback::Silent
        {
            error
        } else if view.is_some() {
            problem::cut_off(callee.label, &self.transport.relays())
        } else {
            problem::blame_relays(error, &self.transport.relays())
        };
        Failed { setback: judgement.setback, error }
    }

    async fn of_stream(
        &self,
        callee: Callee<'_>,
        service: &Service,
        cause: StreamError,
        attempt: &Attempt,
    ) -> Failed {
        let error = problem::of_stream(callee.label, service, &cause);
        let setback = match cause {
            StreamError::Draining | StreamError::Restarting => Setback::Draining,
            StreamError::Refused(Refusal::RateLimited) => Setback::Full,
            StreamError::Refused(_) => {
                let view = self.agent.view(callee.peer).await;
                let of_key = view.and_then(|view| problem::keys::of_peer(callee.label, &view));
                let limit = EXPLAIN_TIMEOUT.min(attempt.left(self.agent.clock.mono()));
                let error = of_key.unwrap_or(error);
                return self.explain_denial(callee, service, error, limit).await.into();
            }
            StreamError::Reset(_) => return error.into(),
            _ => Setback::Broken,
        };
        Failed { setback, error }
    }

    pub(crate) fn since_now(&self) -> Since {
        Since { time: self.agent.clock.mono(), stream_id: self.streams.next_id() }
    }

    /// Returns whether a peer has made a link, sent something on one, or accepted another stream.
    pub(crate) async fn is_heard(&self, peer: NodeId, since: Since) -> bool {
        let now = self.agent.now();
        let heard_after = since.time.after(IN_FLIGHT_MAX);
        let is_heard = self.agent.query(move |agent| {
            let links = agent.peer(now, peer).links;
            links.iter().any(|link| link.proven_at > since.time || link.last_heard > heard_after)
        });
        is_heard.await.unwrap_or(false) || self.streams.has_opened(peer, since.stream_id)
    }

    /// Asks a peer that denied a service whether our attestation evidence is the reason.
    #[boxed]
    pub async fn with_evidence_reason(
        &self,
        peer: &str,
        service: &Service,
        error: ApiError,
    ) -> ApiError {
        self.explain_denial(Callee::as_written(peer), service, error, EXPLAIN_TIMEOUT).await
    }

    async fn explain_denial(
        &self,
        callee: Callee<'_>,
        service: &Service,
        error: ApiError,
        limit: Duration,
    ) -> ApiError {
        if error.code != Code::ScopeDenied {
            return error;
        }
        let now = self.agent.clock.mono();
        let mut attempt = Call::new(CallLimit { timeout: limit, extensible: false }).attempt(now);
        let reason = async {
            let opened = self.connect_once(callee, &wire::service(), &mut attempt, now).await;
            let request = Request::Explain(service.clone());
            wire::ask(&mut opened.ok()?.ok()?, &request).await.ok()?.err()
        };
        let reason = timeout(limit, reason).await.ok().flatten();
        reason.map_or(error, |reason| problem::evidence_refused(callee.label, &reason))
    }
}

const LONGER_TIMEOUT: &str = "try again, or use a longer --timeout";

fn busy(error: ApiError) -> Failed {
    Failed { setback: Setback::Busy, error }
}

fn attesting(peer: &str) -> ApiError {
    let message = format!("attestation with {peer} did not finish in time");
    let why = "the peer was reached, but the hardware has not produced its evidence yet";
    ApiError::new(Code::Timeout, message).why(why).hint(LONGER_TIMEOUT)
}
