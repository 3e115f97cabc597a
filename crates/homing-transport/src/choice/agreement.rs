//! Brings the two ends back to one direct path after they have selected different ones.
//!
//! Each end selects one path for all its connections with the peer, but only a connection's dialler
//! can open it. So on the connections that an end has accepted, it sends through the relay until one
//! of the two follows the other. They take turns, because they would swap paths if both did.

use std::net::SocketAddr;
use std::time::Duration;

use homing_types::Mono;

/// The time that an end needs to follow, with four round trips on top.
const TURN_MIN: Duration = Duration::from_millis(500);
/// For how long a path that was left is avoided. The peer's connections still have it, and the new
/// one seems silent until the peer has moved too.
const AVOIDED_FOR: Duration = Duration::from_secs(3);
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The silence of a path that is only idle, with a turn on top. It is iroh's keep-alive interval.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The direct path that the peer has selected, if it is not this end's.
#[derive(Clone, Copy)]
pub(crate) struct PeersPath {
    pub address: SocketAddr,
    pub signs_of_life: u64,
    pub rtt: Duration,
}

pub(crate) struct Agreement {
    /// It is true at exactly one of the two ends.
    goes_first: bool,
    used: Option<SocketAddr>,
    /// The path before that, and until when it is avoided.
    left: Option<(SocketAddr, Mono)>,
    split: Option<Split>,
}

struct Split {
    /// The peer's path at the latest sample.
    path: PeersPath,
    /// The latest sample that found new packets on it.
    heard: Option<Mono>,
    since: Mono,
    due: Mono,
    is_followed: bool,
}

impl Agreement {
    pub(crate) fn new(goes_first: bool) -> Self {
        Self { goes_first, used: None, left: None, split: None }
    }

    /// Takes the direct paths of both ends, and returns whether to open the peer's now.
    pub(crate) fn sample(
        &mut self,
        now: Mono,
        own: Option<SocketAddr>,
        peers: Option<PeersPath>,
    ) -> bool {
        self.left.take_if(|(_, until)| own.is_none() || now >= *until);
        let before = std::mem::replace(&mut self.used, own);
        if own.is_some() && own != before {
            // A quick return means that the peer has closed the new path, not that it is bad.
            let is_return = own == self.avoided() && own != self.followed();
            self.left =
                before.filter(|_| !is_return).map(|address| (address, now.after(AVOIDED_FOR)));
        }

        let Some(path) = peers.filter(|path| own.is_some_and(|own| own != path.address)) else {
            self.split = None;
            return false;
        };

        let turn = TURN_MIN + 4 * path.rtt;
        // An end that has left a path may know something bad about it.
        let turns =
            u32::from(!self.goes_first) + 2 * u32::from(self.avoided() == Some(path.address));
        // In an ordinary change, one end is ahead of the other for less than half a turn.
        let due = now.after(turn / 2 + turn * turns);

        self.split.take_if(|split| split.path.address != path.address);
        let new = Split { path, heard: None, since: now, due, is_followed: false };
        let split = self.split.get_or_insert(new);
        if path.signs_of_life > split.path.signs_of_life {
            split.heard = Some(now);
        }
        split.path = path;

        if now < split.due {
            return false;
        }
        // The pauses grow with the age of the split, since the peer's path may not work from here.
        split.due = now.after((now.since(split.since) / 2).max(turn).min(PAUSE_MAX));
        // An idle peer keeps a dead path until it times out.
        split.is_followed = split.heard.is_some_and(|at| now.since(at) < SILENCE_MAX + turn);
        split.is_followed
    }

    /// Returns the path to prefer.
    pub(crate) fn followed(&self) -> Option<SocketAddr> {
        self.split.as_ref().filter(|it| it.is_followed).map(|it| it.path.address)
    }

    /// Returns the path that has just been left for another direct one.
    pub(crate) fn avoided(&self) -> Option<SocketAddr> {
        self.left.map(|(address, _)| address)
    }

    /// Returns when the next sample is needed.
    pub(crate) fn due(&self) -> Option<Mono> {
        self.split.iter().map(|it| it.due).chain(self.left.map(|(_, until)| until)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: u16 = 1;
    const PEERS: u16 = 2;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    /// Returns when an end tries to follow, in a split of twenty samples.
    fn attempts(agreement: &mut Agreement, packets_per_sample: u64) -> Vec<Duration> {
        let mut times = Vec::new();
        for sample in 0..20 {
            let now = agreement.due().unwrap_or(Mono(0));
            let signs_of_life = sample * packets_per_sample;
            let path = PeersPath { address: address(PEERS), signs_of_life, rtt: Duration::ZERO };
            if agreement.sample(now, Some(address(OWN)), Some(path)) {
                times.push(now.since(Mono(0)));
            }
        }
        times
    }

    #[test]
    fn the_ends_take_turns_and_one_that_has_left_the_path_comes_last() {
        let ends = [(true, OWN), (false, OWN), (true, PEERS), (false, PEERS)];
        let first_attempts = ends.map(|(goes_first, earlier)| {
            let mut agreement = Agreement::new(goes_first);
            agreement.sample(Mono(0), Some(address(earlier)), None);
            attempts(&mut agreement, 1)[0].as_millis()
        });
        assert_eq!(first_attempts, [250, 750, 1_250, 1_750]);
    }

    #[test]
    fn a_path_that_the_peer_closes_at_once_is_not_avoided() {
        let mut agreement = Agreement::new(true);
        for (port, avoided) in [(OWN, None), (PEERS, Some(OWN)), (OWN, None)] {
            agreement.sample(Mono(0), Some(address(port)), None);
            assert_eq!(agreement.avoided(), avoided.map(address));
        }
    }

    #[test]
    fn a_path_on_which_nothing_arrives_is_not_followed() {
        let mut agreement = Agreement::new(true);
        assert!(attempts(&mut agreement, 0).is_empty());
        assert_eq!(agreement.followed(), None);
    }

    #[test]
    fn an_idle_path_is_followed_until_its_keep_alives_stop() {
        for (keep_alives, last_followed) in [(1, 7), (9, 14)] {
            let mut agreement = Agreement::new(true);
            for second in 0..15_u64 {
                let now = Mono(0).after(Duration::from_secs(second));
                let signs_of_life = second.div_ceil(5).min(keep_alives);
                let path =
                    PeersPath { address: address(PEERS), signs_of_life, rtt: Duration::ZERO };
                agreement.sample(now, Some(address(OWN)), Some(path));
                let is_followed = agreement.followed().is_some();
                assert_eq!(is_followed, (1..=last_followed).contains(&second), "at {second} s");
            }
        }
    }

    #[test]
    fn attempts_become_rare_and_end_with_the_split() {
        let mut agreement = Agreement::new(true);
        let times = attempts(&mut agreement, 1);
        assert_eq!(times[18], times[17] + PAUSE_MAX);
        assert_eq!(agreement.followed(), Some(address(PEERS)));
        agreement.sample(Mono(0).after(times[18]), Some(address(PEERS)), None);
        assert_eq!((agreement.followed(), agreement.avoided()), (None, Some(address(OWN))));
        agreement.sample(agreement.due().unwrap(), Some(address(PEERS)), None);
        assert_eq!((agreement.avoided(), agreement.due()), (None, None));
    }
}
