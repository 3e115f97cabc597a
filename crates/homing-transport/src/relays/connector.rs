//! Tries to connect an uplink until it succeeds, and says meanwhile why its relay is down.
//!
//! Both doors try at once the first time. After that one of them tries for both, so that an outage
//! costs the same with one door or two.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use homing_http::dial::Dial;
use homing_os::clock;
use homing_types::Mono;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::client::{self, Client, Failure};
use super::connection::Connection;
use super::diagnosis;
use super::uplink::State;
use crate::choice::reconnect::{Pace, Setback};
use crate::choice::uplink::Segments;
use crate::limits::{
    CUT_OFF_AFTER, PROBE_TIMEOUT, RELAY_TCP_TIMEOUT, RELAY_TCP_TIMEOUT_BRIEF, UPLINK_BUSY_MAX,
    UPLINK_SLOW,
};
use crate::relay_server::Socket;

/// The shortest time between the further attempts that calls cause.
const CALL_PAUSE: Duration = Duration::from_millis(500);
/// How often the same failure is repeated before its cause is looked for again.
const DIAGNOSE_EVERY: u32 = 6;

/// What the doors' attempts at one relay share.
#[derive(Default)]
pub(super) struct Attempts {
    /// Held by the door that keeps trying.
    turn: tokio::sync::Mutex<()>,
    /// When the relay's port last accepted a connection, and how long that took.
    accepted: Mutex<Option<(Mono, Duration)>>,
    /// When both doors make their first attempt after the relay has closed their connections.
    resumes: Mutex<Mono>,
}

impl Attempts {
    pub(super) fn wait_after_loss(&self, pace: Pace) {
        let now = clock::since_boot();
        let mut resumes = self.resumes.lock();
        if *resumes <= now {
            *resumes = now.after(pace.after_loss());
        }
    }
}

/// A new connection.
pub(super) struct Connected {
    pub(super) client: Box<Client>,
    pub(super) segments: Segments,
}

/// One effort to connect.
pub(super) struct Connector<'a> {
    task: &'a Connection,
    began: Mono,
    is_first: bool,
    /// The size to begin with.
    segments: Segments,
}

impl<'a> Connector<'a> {
    pub(super) fn first(task: &'a Connection) -> Self {
        Self { is_first: true, ..Self::again(task, Segments::Full) }
    }

    /// Prepares to replace a connection. Segments stay as small as the path is known to need.
    pub(super) fn again(task: &'a Connection, segments: Segments) -> Self {
        let segments = segments.max(task.uplink.segments());
        Self { task, began: clock::since_boot(), is_first: false, segments }
    }

    /// Returns the connection, or `None` if a relay that is not in use has failed.
    pub(super) fn run(self) -> BoxFuture<'a, Option<Connected>> {
        Box::pin(async move {
            let mut changes = self.task.changes.clone();
            changes.mark_unchanged();
            let connected = loop {
                tokio::select! {
                    connected = self.keep_trying() => break connected?,
                    never = self.go_down_if_slow() => match never {},
                    // The attempt may be waiting on a network that is gone.
                    Ok(()) = changes.changed() => *self.task.attempts.resumes.lock() = self.began,
                }
            };
            // Whatever broke this door's connection may have broken the other's, which is idle.
            for uplink in self.task.relays.uplinks_to(&self.task.uplink.relay) {
                uplink.check_if_silent(clock::since_boot());
            }
            Some(connected)
        })
    }

    async fn keep_trying(&self) -> Option<Connected> {
        let Connection { relays, switch, uplink, attempts, .. } = self.task;
        let mut lost = relays.lost.subscribe();

        // The members of a relay spread their returns over time, but a call does not wait for that.
        let first_pause = attempts.resumes.lock().since(clock::since_boot());
        if !first_pause.is_zero() {
            timeout(first_pause, relays.called.subscribe().changed()).await.ok();
        }

        let mut turn = attempts.turn.try_lock().ok();
        let mut segments = self.segments;
        let mut failures = 0;
        let mut last = None;
        loop {
            let began = clock::since_boot();
            let mut calls = relays.called.subscribe();
            let pass = self.pass();
            let allowed = if turn.is_some() { RELAY_TCP_TIMEOUT } else { RELAY_TCP_TIMEOUT_BRIEF };
            let failure = match self.attempt(segments, failures, allowed, pass.as_deref()).await {
                Ok(client) => return Some(Connected { client, segments }),
                Err(failure) => failure,
            };

            // A stall may be due to an MTU black hole, and a denial to the wrong pass. Both are
            // worth another attempt at once.
            let tried = segments;
            segments = self.segments_after(&failure, tried);
            let suspects_size = failure == Failure::Stalled && tried == Segments::Full;
            if suspects_size || self.has_better_pass(&failure, pass.as_deref()) {
                continue;
            }

            // One door keeps trying for both, so that an outage costs no more with two.
            if turn.is_none() {
                turn = Some(attempts.turn.lock().await);
                continue;
            }

            let setback = self.setback(&failure, began);
            // An overloaded relay turns new connections away in order to serve the old ones.
            let is_unusable = matches!(failure, Failure::Unusable(_));
            let may_be_overload = setback == Setback::Handshake && !is_unusable;
            if may_be_overload && !self.time_to_catch_up().is_zero() {
                sleep(UPLINK_SLOW).await;
                continue;
            }

            // The same failure may have another cause by now.
            if last.as_ref() != Some(&failure) || failures % DIAGNOSE_EVERY == 0 {
                self.go_down(&failure).await;
            }
            failures += 1;

            let pace = relays.pace(&uplink.relay);
            // A call may try a closed port, which costs the relay nothing, but not one that refuses.
            let is_free = is_unusable || matches!(setback, Setback::Unreachable { .. });
            tokio::select! {
                () = sleep(pace.after_setback(setback, failures)) => {}
                () = self.better_pass(&failure, pass.as_deref()) => {}
                Ok(()) = lost.changed(), if pace.has_other_relay => {}
                _ = join(calls.changed(), sleep(CALL_PAUSE)), if is_free => {}
            }
            last = Some(failure);

            if switch.release(uplink) {
                return None;
            }
        }
    }

    async fn attempt(
        &self,
        segments: Segments,
        round: u32,
        allowed: Duration,
        pass: Option<&str>,
    ) -> Result<Box<Client>, Failure> {
        let Connection { server, switch, attempts, .. } = self.task;
        let dial = Dial {
            keeps_addresses: true,
            segment_bytes: segments.bytes().filter(|_| !server.is_own()),
            timeout: Some(allowed),
            round: Some(round),
        };
        let took_before = attempts.accepted.lock().map(|(_, took)| took);
        let socket = tokio::select! {
            socket = server.connect(dial, took_before) => socket,
            socket = self.connect_for_calls(dial, took_before), if round > 0 => Ok(socket),
        };
        self.task.uplink.set_unreachable(socket.is_err() && self.has_outlasted_restart());
        let socket = socket.map_err(Failure::Unreachable)?;
        *attempts.accepted.lock() = Some((clock::since_boot(), socket.took));
        let allowed = segments.handshake_timeout(socket.took);
        let handshake = client::handshake(server, socket, &switch.key.secret, pass);
        timeout(allowed, handshake).await.unwrap_or(Err(Failure::Stalled))
    }

    /// Dials beside a silent attempt, whose next SYN may come later than a call waits.
    async fn connect_for_calls(&self, dial: Dial, took_before: Option<Duration>) -> Socket {
        let dial = Dial { timeout: Some(RELAY_TCP_TIMEOUT_BRIEF), ..dial };
        let mut calls = self.task.relays.called.subscribe();
        loop {
            let _ = join(calls.changed(), sleep(CALL_PAUSE)).await;
            if let Ok(socket) = self.task.server.connect(dial, took_before).await {
                return socket;
            }
        }
    }

    /// Returns whether the port has accepted nothing for longer than a restart explains. One that
    /// has never accepted does not count, because the network may come up after the daemon.
    fn has_outlasted_restart(&self) -> bool {
        let accepted = *self.task.attempts.accepted.lock();
        accepted
            .is_some_and(|(at, _)| clock::since_boot().since(at.max(self.began)) >= CUT_OFF_AFTER)
    }

    fn segments_after(&self, failure: &Failure, tried: Segments) -> Segments {
        match failure {
            Failure::Stalled => tried.next(),
            // The handshake with the proxy may be what stalled.
            Failure::Unreachable(_) if self.task.server.proxy().is_some() => Segments::Small,
            // A SYN is small, so this is an outage.
            Failure::Unreachable(_) => self.task.uplink.segments(),
            _ => tried,
        }
    }

    fn setback(&self, failure: &Failure, began: Mono) -> Setback {
        match failure {
            Failure::Unreachable(_) => Setback::Unreachable {
                addresses: self.task.server.report().map_or(1, |report| report.addresses),
                took: clock::since_boot().since(began),
            },
            Failure::Denied(_) => Setback::Denied,
            _ => Setback::Handshake,
        }
    }

    /// Marks the relay as down, also for a door that waits for its turn.
    async fn go_down(&self, failure: &Failure) {
        let Connection { relays, uplink, server, .. } = self.task;
        let cause = diagnosis::explain(server, failure).await;
        uplink.set_denied(matches!(failure, Failure::Denied(_)));
        for other in relays.uplinks_to(&uplink.relay) {
            if !Arc::ptr_eq(&other, uplink) {
                other.explain_absence(&cause);
            }
        }
        self.task.set(State::Down(cause));
    }

    /// Lets another relay take over while the attempts go on.
    async fn go_down_if_slow(&self) -> ! {
        let Connection { uplink, server, .. } = self.task;
        let after = if self.is_first || self.may_be_busy() { UPLINK_SLOW } else { PROBE_TIMEOUT };
        sleep(after + uplink.rtt().unwrap_or_default().min(PROBE_TIMEOUT) * 5).await;
        let grace = self.time_to_catch_up();
        if !grace.is_zero() {
            uplink.mark_overdue();
            self.task.relays.changed.send_replace(());
            sleep(grace).await;
        }
        if uplink.state().error().is_none() {
            let known = self.task.relays.error(&uplink.relay);
            self.task.set(State::Down(known.unwrap_or_else(|| server.silence())));
        }
        std::future::pending().await
    }

    /// Returns how much longer a silent relay counts as busy. Giving up the only one gains nothing,
    /// and all its members would then replace their links and records at once.
    fn time_to_catch_up(&self) -> Duration {
        let accepts = self.task.attempts.accepted.lock().is_some_and(|(at, _)| at >= self.began);
        if accepts && self.may_be_busy() {
            self.began.after(UPLINK_BUSY_MAX).since(clock::since_boot())
        } else {
            Duration::ZERO
        }
    }

    fn may_be_busy(&self) -> bool {
        let Connection { relays, uplink, .. } = self.task;
        uplink.state() == State::Doubted && !relays.has_other_than(&uplink.relay)
    }

    fn pass(&self) -> Option<String> {
        let Connection { relays, switch, uplink, .. } = self.task;
        // A pass names the identity, which a public relay need not learn.
        let pass =
            switch.key.pass.as_deref().filter(|_| !uplink.relay.is_among(&relays.book.public));
        relays.passes.extend(&uplink.relay, pass)
    }

    /// Returns whether a denial names a fleet for which there is another proof than the one `used`.
    fn has_better_pass(&self, failure: &Failure, used: Option<&str>) -> bool {
        let Failure::Denied(reason) = failure else { return false };
        self.task.relays.passes.choose(&self.task.uplink.relay, reason);
        self.pass().as_deref() != used
    }

    async fn better_pass(&self, failure: &Failure, used: Option<&str>) {
        let mut available = self.task.relays.passes.changes();
        while !self.has_better_pass(failure, used) && available.changed().await.is_ok() {}
    }
}
