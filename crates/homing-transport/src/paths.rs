//! Describes the path to a peer and explains why it is relayed.
//!
//! Peers exchange their network measurements (`Candidates`, mesh message 7), so both report the
//! same cause: `symmetric_nat_local` on one side is `symmetric_nat_remote` on the other. The codes
//! are stable and listed in `docs/reference/paths.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_api::HOMING;
use homing_api::network::{Lanes, NetworkFacts};
use homing_api::peers::{Path, PathKind};
use homing_core::io::{Door, TrustState};
use homing_core::message::Network;
use homing_core::view::{LinkView, PeerView};
use homing_types::Mono;

use crate::health::LaneFault;
use crate::limits::MTU_V4_MIN;
use crate::{PathFault, PathView, Transport, Via};

/// How long hole punching may take before it counts as failed.
const PUNCHING_MAX: Duration = Duration::from_secs(10);
/// The shorter limit with one symmetric NAT, where punching succeeds quickly or not at all.
const PUNCHING_SYMMETRIC_MAX: Duration = Duration::from_secs(2);

/// The best path of a peer.
#[derive(Clone, Debug)]
pub struct BestPath {
    /// How traffic reaches the peer.
    pub path: Path,
    /// The round-trip time, if it is known.
    pub rtt: Option<Duration>,
    /// The core's view of the link to the peer, if there is one.
    pub link: Option<LinkView>,
}

/// Returns the best path among a peer's links: direct before relayed, main door before front.
pub fn best(peer: &PeerView, transport: &Transport) -> BestPath {
    let candidates = peer.links.iter().filter_map(|link| Some((link, transport.path(link.link)?)));
    let rank = |link: &LinkView, view: &PathView| {
        (!matches!(view.via, Via::Relay(_)), link.door == Door::Main, link.last_heard)
    };
    match candidates.max_by_key(|(link, view)| rank(link, view)) {
        Some((link, view)) => BestPath {
            path: of_view(&view),
            rtt: Some(link.rtt.unwrap_or(view.rtt)),
            link: Some(*link),
        },
        None => {
            let kind = if peer.links.is_empty() { PathKind::Offline } else { PathKind::Connecting };
            BestPath { path: Path::new(kind, None), rtt: None, link: None }
        }
    }
}

/// Returns why the direct path to a peer was left, while there is none.
pub fn fault(peer: &PeerView, transport: &Transport) -> Option<PathFault> {
    peer.links.iter().find_map(|link| transport.path_fault(link.link))
}

/// Describes the lanes with a peer, if it can have any.
pub fn lanes(peer: &PeerView, transport: &Transport) -> Option<Lanes> {
    if peer.links.is_empty() || peer.trust.effective_state() != TrustState::Mutual {
        return None;
    }
    let endpoints: BTreeSet<_> = peer.links.iter().map(|link| link.endpoint).collect();
    let mut lanes = Lanes::default();
    for endpoint in endpoints {
        let state = transport.lanes().with(endpoint);
        lanes.open += state.open;
        if let Some((code, text)) = state.fault.map(lane_fault) {
            lanes.fault = Some(code.to_owned());
            lanes.fault_text = Some(text.to_owned());
        }
    }
    Some(lanes)
}

fn lane_fault(fault: LaneFault) -> (&'static str, &'static str) {
    match fault {
        LaneFault::Unconnected => ("unconnected", "the last TCP lane did not connect"),
        LaneFault::Broken => ("broken", "the last TCP lane broke or stalled"),
        LaneFault::Slow => ("slow", "the last TCP lane was slower than QUIC"),
    }
}

/// Converts a transport path to its API form.
pub fn of_view(view: &PathView) -> Path {
    match &view.via {
        Via::Direct(addr) => Path::new(PathKind::Direct, Some(addr.to_string())),
        Via::Predicted(addr) => {
            let Reason { code, text, .. } = Reason::predicted();
            Path {
                reason: Some(code.to_owned()),
                reason_text: Some(text),
                ..Path::new(PathKind::Direct, Some(addr.to_string()))
            }
        }
        Via::Relay(relay) => Path::new(PathKind::Relay, Some(relay.authority().to_owned())),
    }
}

/// The explanation for a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// A stable code, such as `symmetric_nat_both`.
    pub code: &'static str,
    /// The explanation as the user reads it.
    pub text: String,
    /// What the user can do to get a better path, if anything.
    pub hint: Option<String>,
}

impl Reason {
    fn new(code: &'static str, text: impl Into<String>, hint: Option<&str>) -> Self {
        Self { code, text: text.into(), hint: hint.map(str::to_owned) }
    }

    /// Returns the explanation for an ordinary direct path.
    pub fn direct() -> Self {
        Self::new("direct", "traffic flows directly between the two hosts", None)
    }

    /// Returns the explanation for a direct path that was found by probing a NAT's ports.
    pub fn predicted() -> Self {
        let text = "traffic flows directly, through a port found by probing the NAT";
        Self::new(Path::PORT_PREDICTION, text, None)
    }
}

/// The facts from which a [`Reason`] is derived.
pub struct PathConditions<'a> {
    /// The peer's name or short node ID.
    pub peer: &'a str,
    /// The state of trust between this agent and the peer.
    pub trust: TrustState,
    /// What is known about this machine's network.
    pub ours: Network,
    /// What is known about the peer's network, if anything.
    pub theirs: Option<Network>,
    /// How long a direct path has been sought, or `None` if there is no link.
    pub age: Option<Duration>,
    /// This machine's MTU, if it is too small for QUIC.
    pub insufficient_mtu: Option<u32>,
    /// Why an earlier direct path was left.
    pub fault: Option<PathFault>,
}

impl PathConditions<'_> {
    /// Returns whether the link is younger than `time` or does not exist yet.
    fn is_young(&self, time: Duration) -> bool {
        self.age.is_none_or(|age| age < time)
    }
}

/// Explains why a path is not direct.
pub fn why_relayed(c: &PathConditions<'_>) -> Reason {
    let peer = c.peer;
    if c.trust != TrustState::Mutual {
        let text = format!("a direct path to {peer} requires mutual trust");
        let hint = match c.trust {
            TrustState::Pending => format!("{HOMING} approve {peer}"),
            TrustState::Requested => format!("ask its owner, then: {HOMING} wait trusted {peer}"),
            _ => format!("{HOMING} handshake {peer}"),
        };
        return Reason::new("relay_forced", text, Some(&hint));
    }
    let Some(theirs) = c.theirs else {
        let text = format!("{peer} has not sent its direct addresses yet");
        return Reason::new("connecting", text, None);
    };
    // A path that carried anything proves that UDP is not blocked. After a silent one, the
    // measurements come first, because they name the side.
    let has_udp = matches!(c.fault, Some(PathFault::Lossy | PathFault::Slow));
    c.insufficient_mtu
        .map(small_mtu)
        .or_else(|| blocked(peer, c.ours, theirs).filter(|_| !has_udp))
        .or_else(|| c.fault.map(|fault| left(peer, fault)))
        .or_else(|| no_common_family(peer, c.ours, theirs))
        .or_else(|| symmetric(c, theirs))
        .unwrap_or_else(|| unpunched(c, theirs))
}

fn left(peer: &str, fault: PathFault) -> Reason {
    let (code, what, hint) = match fault {
        PathFault::Silent => (
            "direct_silent",
            "stopped carrying packets",
            "check the firewalls, routes and MTU between the two hosts",
        ),
        PathFault::Lossy => (
            "direct_lossy",
            "lost most of its traffic, as when its MTU is too small",
            "check that UDP packets of 1280 bytes pass both ways, and that nothing polices UDP",
        ),
        PathFault::Slow => {
            ("direct_slow", "was slow", "look for a limit on the rate of UDP between the two hosts")
        }
    };
    let text = format!("the direct path to {peer} {what}; it is tried again automatically");
    Reason::new(code, text, Some(hint))
}

fn small_mtu(mtu: u32) -> Reason {
    let text = format!("the MTU here is {mtu} bytes, and direct paths need {MTU_V4_MIN}");
    Reason::new("udp_blocked_local", text, Some("raise the MTU of the interface or VPN to 1280"))
}

fn blocked(peer: &str, ours: Network, theirs: Network) -> Option<Reason> {
    let (code, text) = match (ours.is_udp_blocked(), theirs.is_udp_blocked()) {
        (true, true) => {
            ("udp_blocked_both", format!("UDP to the relay is blocked for this agent and {peer}"))
        }
        (true, false) => {
            ("udp_blocked_local", "UDP is blocked between this agent and its relay".to_owned())
        }
        (false, true) => {
            ("udp_blocked_remote", format!("UDP is blocked between {peer} and its relay"))
        }
        (false, false) => return None,
    };
    let hint = "allow outbound UDP and open the relay's UDP ports (default: 7842, 7843); the MTU must be 1280 or more";
    Some(Reason::new(code, text + ", or the relay ignores it", Some(hint)))
}

fn no_common_family(peer: &str, ours: Network, theirs: Network) -> Option<Reason> {
    let only_v4 = |n: Network| n.udp_v4 == Some(true) && n.udp_v6 == Some(false);
    let only_v6 = |n: Network| n.udp_v6 == Some(true) && n.udp_v4 == Some(false);
    let (here, there) = match () {
        () if only_v4(ours) && only_v6(theirs) => ("IPv4", "IPv6"),
        () if only_v6(ours) && only_v4(theirs) => ("IPv6", "IPv4"),
        () => return None,
    };
    let text = format!("this agent has only {here} and {peer} has only {there}");
    Some(Reason::new("no_common_family", text, Some("enable IPv6 on the network that lacks it")))
}

fn symmetric(c: &PathConditions<'_>, theirs: Network) -> Option<Reason> {
    let (peer, varies) = (c.peer, |n: Network| n.mapping_varies == Some(true));
    let (code, text) = match (varies(c.ours), varies(theirs)) {
        (true, true) => ("symmetric_nat_both", format!("symmetric NAT here and at {peer}")),
        (false, false) => return None,
        _ if c.is_young(PUNCHING_SYMMETRIC_MAX) => return Some(punching()),
        (true, false) => {
            ("symmetric_nat_local", format!("symmetric NAT here, and {peer} is not public"))
        }
        (false, true) => (
            "symmetric_nat_remote",
            format!("symmetric NAT at {peer}, and this agent is not public"),
        ),
    };
    let hint = "forward a UDP port to either agent and set `listen` to it";
    Some(Reason::new(code, text, Some(hint)))
}

fn unpunched(c: &PathConditions<'_>, theirs: Network) -> Reason {
    if c.is_young(PUNCHING_MAX) {
        return punching();
    }
    let unmeasured = [(c.ours, "this agent"), (theirs, c.peer)];
    if let Some((_, who)) = unmeasured.iter().find(|(network, _)| network.udp_v4.is_none()) {
        let text = format!("{who} has not learned its external address from a relay");
        let hint = "give both agents a working https:// relay";
        return Reason::new("address_unknown", text, Some(hint));
    }
    // The code is stable, but a firewall is only one of the possible causes.
    let text = format!("both agents can use UDP, but hole punching with {} failed", c.peer);
    let hint = "open or forward a UDP port to either agent and set `listen` to it";
    Reason::new("firewall", text, Some(hint))
}

fn punching() -> Reason {
    Reason::new("punching", "looking for a direct path", None)
}

/// Returns how long a link has been looking for a direct path.
pub fn age(link: Option<LinkView>, now: Mono) -> Option<Duration> {
    link.map(|link| now.since(link.punching_since))
}

/// Converts network facts to their API form.
pub fn facts_of(network: Network) -> NetworkFacts {
    let Network { udp_v4, udp_v6, mapping_varies } = network;
    NetworkFacts { udp_v4, udp_v6, mapping_varies }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONE: Network =
        Network { udp_v4: Some(true), udp_v6: Some(false), mapping_varies: Some(false) };
    const SYMMETRIC: Network = Network { mapping_varies: Some(true), ..CONE };
    const BLOCKED: Network = Network { udp_v4: Some(false), ..CONE };
    const V6: Network = Network { udp_v4: Some(false), udp_v6: Some(true), ..CONE };

    fn code(ours: Network, theirs: impl Into<Option<Network>>) -> &'static str {
        at_age(Duration::from_secs(60), ours, theirs)
    }

    fn at_age(age: Duration, ours: Network, theirs: impl Into<Option<Network>>) -> &'static str {
        why_relayed(&PathConditions { age: Some(age), ..conditions(ours, theirs.into()) }).code
    }

    fn conditions(ours: Network, theirs: Option<Network>) -> PathConditions<'static> {
        let trust = TrustState::Mutual;
        PathConditions {
            peer: "p",
            trust,
            ours,
            theirs,
            age: None,
            insufficient_mtu: None,
            fault: None,
        }
    }

    #[test]
    fn a_path_that_was_left_is_explained_by_its_fault() {
        for (ours, fault, expected) in [
            (CONE, PathFault::Silent, "direct_silent"),
            (SYMMETRIC, PathFault::Lossy, "direct_lossy"),
            (BLOCKED, PathFault::Slow, "direct_slow"),
            (BLOCKED, PathFault::Silent, "udp_blocked_local"),
        ] {
            let left = PathConditions { fault: Some(fault), ..conditions(ours, Some(CONE)) };
            assert_eq!(why_relayed(&left).code, expected);
        }
    }

    #[test]
    fn the_reason_follows_from_what_both_sides_measured() {
        assert_eq!(code(CONE, V6), "no_common_family");
        assert_eq!(code(CONE, CONE), "firewall");
        assert_eq!(code(CONE, Network::default()), "address_unknown");
        assert_eq!(code(CONE, None), "connecting");
    }

    #[test]
    fn both_ends_name_the_same_cause_each_from_its_side() {
        let seen = [
            (SYMMETRIC, SYMMETRIC, "symmetric_nat_both", "symmetric_nat_both"),
            (SYMMETRIC, CONE, "symmetric_nat_local", "symmetric_nat_remote"),
            (BLOCKED, SYMMETRIC, "udp_blocked_local", "udp_blocked_remote"),
            (BLOCKED, BLOCKED, "udp_blocked_both", "udp_blocked_both"),
        ];
        for (a, b, from_a, from_b) in seen {
            assert_eq!((code(a, b), code(b, a)), (from_a, from_b));
        }
    }

    #[test]
    fn a_young_link_is_being_punched() {
        let second = Duration::from_secs(1);
        assert_eq!(at_age(second, CONE, CONE), "punching");
        assert_eq!(at_age(second, SYMMETRIC, CONE), "punching");
        assert_eq!(at_age(second, SYMMETRIC, SYMMETRIC), "symmetric_nat_both");
    }

    #[test]
    fn strangers_are_relayed_on_purpose() {
        let trust = TrustState::Pending;
        let reason = why_relayed(&PathConditions { trust, ..conditions(CONE, Some(CONE)) });
        assert_eq!(reason.code, "relay_forced");
        assert_eq!(reason.hint.as_deref(), Some("homing approve p"));
    }
}
