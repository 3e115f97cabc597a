//! The open work that recovery scenarios carry, because a ping can succeed after every stream broke.
//!
//! ```text
//! caller ── forward ──── a transfer each way ──── host
//!        ── forward ──── an idle connection  ────
//!        ── gateway ──── an event stream     ────
//!        ── plain TCP ── the control         ────
//! ```
//! The control is only reported. It shows what the same fault does to a program without Homing.

mod flow;
mod http;
mod server;

use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Lines;
use homing_nat_lab::topology::Router;
use homing_testing::{WAIT_LIMIT, within};

use self::flow::{Content, Flow};
use self::server::{Connection, MARK, Server};
use crate::harness::Notes;
use crate::members::{GATEWAY, sockets};
use crate::world::{Machine, ms, until};

/// The longest that a stream may stand still while some path works.
pub(crate) const PAUSE_LIMIT: Duration = Duration::from_secs(4);

pub(crate) struct Workload {
    upload: Flow,
    download: Flow,
    events: Flow,
    idle: Connection,
    control: Flow,
    started: Instant,
    server: Server,
    _forward: Lines,
}

/// The longest pauses within some time.
pub(crate) struct Pauses {
    pub(crate) homing: Duration,
    /// The flow that had this pause.
    flow: &'static str,
    /// `None` if the control has broken.
    control: Option<Duration>,
}

impl Workload {
    /// Opens the connections, and waits until they carry data.
    pub(crate) fn start(caller: &Machine, host: &Machine) -> Result<Self> {
        Self::start_behind(caller, host, &host.routers)
    }

    /// Works like [`Self::start`] for a host that shares its routers, nearest first.
    pub(crate) fn start_behind(
        caller: &Machine,
        host: &Machine,
        routers: &[Router],
    ) -> Result<Self> {
        let server = Server::start(&sockets(host)?)?;
        let port = server.port.to_string();
        host.agent.json(&["expose", &port, "--name", "transfer", "--tcp"])?;
        host.agent.json(&["expose", &port, "--name", "feed", "--http"])?;
        let target = format!("{}:transfer", host.agent.name());
        let forward = Lines::start(caller.agent.command(&["forward", "0", &target, "-o", "name"]))?;
        let (_, place) = forward.next(WAIT_LIMIT).context("`forward` printed no address")?;
        let mut outside = SocketAddr::from((host.host.address(), server.port));
        for router in routers {
            outside = router.forward_port(outside)?;
        }

        let sockets = sockets(caller)?;
        let transfer = server.accept(sockets.connect(place.parse()?)?, MARK)?;
        let idle = server.accept(sockets.connect(place.parse()?)?, MARK)?;
        let events = subscribe(&server, sockets.connect(GATEWAY)?, host.agent.name())?;
        let control = server.accept(sockets.connect(outside)?, MARK)?;
        let workload = Self {
            upload: Flow::start("upload", Content::Blocks, &transfer.client, &transfer.server)?,
            download: Flow::start("download", Content::Blocks, &transfer.server, &transfer.client)?,
            events: Flow::start("event stream", Content::Events, &events.server, &events.client)?,
            idle,
            control: Flow::start("control", Content::Blocks, &control.client, &control.server)?,
            started: Instant::now(),
            server,
            _forward: forward,
        };
        workload.pauses_since(workload.started)?;
        Ok(workload)
    }

    /// Returns the port of the control at the host.
    pub(crate) fn control_port(&self) -> u16 {
        self.server.port
    }

    /// Waits until every flow has caught up, and returns the longest pauses since `moment`.
    pub(crate) fn pauses_since(&self, moment: Instant) -> Result<Pauses> {
        let has_caught_up = self.catches_up(WAIT_LIMIT)?;
        let pauses = self.pauses_so_far(moment);
        ensure!(has_caught_up, "the streams do not catch up: {pauses}");
        Ok(pauses)
    }

    /// Returns whether each flow delivers a new message within `limit`. Fails if one has broken.
    pub(crate) fn catches_up(&self, limit: Duration) -> Result<bool> {
        let goals = self.flows().map(|flow| (flow, flow.written()));
        let is_behind = |(flow, goal): &(&Flow, usize)| flow.arrived().is_ok_and(|n| n <= *goal);
        let waited = within(limit, "the streams catch up", || !goals.iter().any(is_behind));
        for flow in self.flows() {
            flow.arrived()?;
        }
        Ok(waited.is_ok())
    }

    /// Returns the longest pauses since `moment`, including those that still last.
    pub(crate) fn pauses_so_far(&self, moment: Instant) -> Pauses {
        let pauses = self.flows().map(|flow| (flow.pause_since(moment), flow.name()));
        let (homing, flow) = pauses.into_iter().max().unwrap();
        let control = self.control.arrived().is_ok().then(|| self.control.pause_since(moment));
        Pauses { homing, flow, control }
    }

    /// Works like [`Self::finish`], and also fails if a pause was longer than `limit`.
    pub(crate) fn finish_within(self, notes: &mut Notes, limit: Duration) -> Result<()> {
        let pauses = self.pauses_since(self.started)?;
        ensure!(pauses.homing <= limit, "over the limit of {}: {pauses}", ms(limit));
        self.finish(notes)
    }

    /// Checks that the idle connection still works, and that each flow ends cleanly and complete.
    pub(crate) fn finish(self, notes: &mut Notes) -> Result<()> {
        let pauses = self.pauses_since(self.started)?;
        let Connection { client, server } = &self.idle;
        for (from, to) in [(client, server), (server, client)] {
            pass_byte(from, to).context("the idle connection broke")?;
        }
        for flow in self.flows() {
            flow.close();
            until(&format!("the {} ends", flow.name()), || Ok(flow.has_ended()))?;
            flow.arrived()?;
        }
        notes.add(format!("streams intact, {pauses}"));
        Ok(())
    }

    /// Waits until the caller's programs have learnt that their connections are gone.
    pub(crate) fn until_reset(mut self) -> Result<()> {
        until("the streams end", || Ok(self.download.has_ended() && self.events.has_ended()))?;
        self.idle.client.set_read_timeout(Some(WAIT_LIMIT))?;
        let end = self.idle.client.read(&mut [0]).map_err(|error| error.kind());
        ensure!(end == Err(ErrorKind::ConnectionReset), "the idle connection read {end:?}");
        Ok(())
    }

    fn flows(&self) -> [&Flow; 3] {
        [&self.upload, &self.download, &self.events]
    }
}

impl fmt::Display for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let control = self.control.map_or_else(|| "broken".to_owned(), ms);
        write!(f, "longest pause {} ({}), plain TCP {control}", ms(self.homing), self.flow)
    }
}

/// Requests an event stream through the gateway, and answers up to the start of the body.
fn subscribe(server: &Server, gateway: TcpStream, peer: &str) -> Result<Connection> {
    let request = format!("GET /@{peer}/feed/{MARK} HTTP/1.1\r\nHost: {GATEWAY}");
    let mut events = server.accept(gateway, &request)?;
    events.server.write_all(
        b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
    )?;
    let head = http::read_head(&events.client)?;
    ensure!(head.starts_with("HTTP/1.1 200"), "the gateway answered {head}");
    Ok(events)
}

fn pass_byte(mut from: &TcpStream, mut to: &TcpStream) -> Result<()> {
    let mut byte = [0];
    from.write_all(b"!")?;
    to.set_read_timeout(Some(WAIT_LIMIT))?;
    to.read_exact(&mut byte)?;
    ensure!(byte == *b"!", "a wrong byte arrived");
    Ok(())
}
