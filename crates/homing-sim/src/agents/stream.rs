//! Simulates the authorisation of application streams, to check that they close when trust ends.
//! They carry no data.

use std::time::Duration;

use homing_core::io::{Command, DialTarget, Door, PeerRef};
use homing_types::{InstanceId, NodeId, Service};

use super::mesh::{Canary, Event, Mesh};
use super::run::{CommandKind, RunIx};

/// Time until a peer learns that a stream was closed.
pub(super) const CLOSE_DELAY: Duration = Duration::from_millis(50);

/// One stream. Side 0 opened it.
#[derive(Clone, Debug)]
pub struct Stream {
    /// The runs at its ends.
    pub runs: [RunIx; 2],
    /// The endpoint keys at each end.
    pub endpoints: [InstanceId; 2],
    /// The identities at its ends.
    pub peers: [NodeId; 2],
    /// Which ends still have it open.
    pub open: [bool; 2],
    /// Whether the stream was accepted.
    pub accepted: bool,
}

pub(crate) fn service() -> Service {
    "echo".parse().expect("a label")
}

impl Mesh {
    /// Opens a stream to a peer.
    pub fn connect(&mut self, run: RunIx, peer: NodeId) {
        let timeout = Duration::from_secs(5);
        let peer = PeerRef::NodeId(peer);
        let command = Command::Connect { peer, service: service(), timeout };
        self.command_about(run, command, CommandKind::Connect);
    }

    /// Counts the fully open streams between two identities.
    #[must_use]
    pub fn open_streams(&self, a: NodeId, b: NodeId) -> usize {
        let between = |s: &&Stream| s.peers == [a, b] || s.peers == [b, a];
        self.streams.iter().filter(between).filter(|s| s.open == [true, true]).count()
    }

    pub(crate) fn open_stream(&mut self, run: RunIx, peer: NodeId, target: DialTarget) {
        let DialTarget::Endpoint { endpoint, .. } = target else { return };
        let Some((to, door)) = self.endpoints.get(&endpoint).copied() else { return };
        let main = self.runs[run.0].main;
        let relayed = !self.runs[to.0].two_doors() || door == Door::Main;
        if !relayed || !self.runs[to.0].alive() {
            return;
        }
        self.streams.push(Stream {
            runs: [run, to],
            endpoints: [main, endpoint],
            peers: [self.runs[run.0].node_id, peer],
            open: [true, false],
            accepted: false,
        });
        self.world.later(Duration::from_millis(40), Event::StreamKnock(self.streams.len() - 1));
    }

    /// Asks the accepting core to authorise a stream.
    pub(crate) fn authorize_stream(&mut self, ix: usize) {
        let stream = self.streams[ix].clone();
        let acceptor = stream.runs[1];
        if !self.runs_agent(acceptor) || !self.runs[stream.runs[0].0].alive() {
            self.streams[ix].open = [false, false];
            return;
        }
        let command = Command::Authorize { endpoint: stream.endpoints[0], service: service() };
        self.command_about(acceptor, command, CommandKind::Authorize { stream: ix });
    }

    pub(crate) fn stream_decided(&mut self, ix: usize, yes: bool) {
        let stream = &mut self.streams[ix];
        if yes && stream.open[0] {
            (stream.open[1], stream.accepted) = (true, true);
        } else {
            stream.open = [false, false];
        }
    }

    /// Closes the streams that a run no longer trusts. `which` receives the far side's index.
    pub(super) fn sever(&mut self, run: RunIx, which: impl Fn(&Stream, usize) -> bool) {
        if self.options.canary != Some(Canary::KeepStreamsAfterRevoke) {
            self.end_streams(run, CLOSE_DELAY, which);
        }
    }

    /// Closes a run's ends of streams, which the far sides notice after `delay`.
    pub(super) fn end_streams(
        &mut self,
        run: RunIx,
        delay: Duration,
        which: impl Fn(&Stream, usize) -> bool,
    ) {
        for (ix, stream) in self.streams.iter_mut().enumerate() {
            for side in [0, 1] {
                if stream.runs[side] == run && stream.open[side] && which(stream, 1 - side) {
                    stream.open[side] = false;
                    self.world.later(delay, Event::StreamEnd(ix, 1 - side));
                }
            }
        }
    }
}
