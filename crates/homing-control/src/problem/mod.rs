//! Converts internal failures into user-facing errors with a code, message, cause and hint.
//!
//! The command line, the HTTP API and embedding programs all share these texts.

pub mod fleet;
pub mod keys;
pub mod silence;

use std::cmp::Reverse;

use homing_api::{ApiError, Code, HOMING, words};
use homing_core::Failure;
use homing_core::io::{FleetCause, OwnDenial, TrustState};
use homing_core::message::Refusal;
use homing_transport::StreamError;
use homing_transport::health::RelayHealth;
use homing_types::{InstanceId, Name, NodeId, Service, Wall};

use crate::problem::fleet::is_untimely;

/// Lists the claimants of a name with the dates of their records, which show an abandoned one.
pub(crate) fn ambiguous(
    name: &Name,
    mut claimants: Vec<(NodeId, Option<Wall>)>,
    now: Wall,
) -> ApiError {
    claimants.sort_by_key(|(_, issued)| Reverse(*issued));
    let describe = |(id, issued): (NodeId, Option<Wall>)| match issued {
        Some(at) => format!("{id} (published {} ago)", words::duration(now.since(at))),
        None => id.to_string(),
    };
    ApiError::new(Code::AmbiguousName, format!("{name} is claimed by several agents"))
        .why(claimants.into_iter().map(describe).collect::<Vec<_>>().join(", "))
        .hint(format!(
            "use {name}.FLEET or a node ID, or choose one: {HOMING} name alias {name} NODE_ID; to \
             forget in which fleet it was first used: {HOMING} name alias {name} --remove"
        ))
}

/// Adds that `name` means an earlier agent, while a trusted `namesake` claims it too. An
/// error that a replaced agent would not cause keeps its own next step.
pub fn with_namesake(error: ApiError, name: &Name, namesake: NodeId) -> ApiError {
    use Code::{NoRoute, PeerNotTrusted, PeerOffline, TrustExpired, Withdrawn};
    if !matches!(error.code, PeerOffline | NoRoute | PeerNotTrusted | TrustExpired | Withdrawn) {
        return error;
    }
    let (why, hint) = namesake_advice(name, namesake);
    error.and_why(&why).hint(hint)
}

/// Returns the cause and the next step for a name that is remembered for another than `namesake`.
pub fn namesake_advice(name: &Name, namesake: NodeId) -> (String, String) {
    let id = namesake.fmt_short();
    (
        format!(
            "the name means the agent that had it first, but the trusted peer {id} claims it too"
        ),
        format!("if {id} has replaced that agent: {HOMING} name alias {name} {namesake}"),
    )
}

/// Describes a failed command. `what` is its subject as the user typed it.
pub fn of_failure(me: NodeId, what: &str, failure: &Failure, now: Wall) -> ApiError {
    match failure {
        Failure::NotFound { what, asked } => not_found(what, *asked),
        Failure::Ambiguous { name, claimants } => {
            ambiguous(name, claimants.iter().map(|claimant| (*claimant, None)).collect(), now)
        }
        Failure::NameMoved { name, pinned, claimant } => {
            ApiError::new(Code::NameTaken, format!("{name} is now claimed by another agent"))
                .why(format!(
                    "it was pinned to {pinned} on first use, but {claimant} now claims it"
                ))
                .hint(format!("to accept the change: {HOMING} name alias {name} {claimant}"))
        }
        Failure::Unproven { endpoint } => ApiError::new(
            Code::PeerNotTrusted,
            format!("no peer has authenticated for endpoint {endpoint}"),
        ),
        Failure::Unattested { reason, .. } => unattested(what, reason),
        Failure::NotTrusted { state, .. } => not_trusted(what, *state),
        Failure::Refused { refusal, .. } => of_refusal(what, *refusal),
        Failure::ScopeDenied { service, scope, .. } => {
            let allowed = Some(scope.to_string()).filter(|it| !it.is_empty());
            ApiError::new(Code::ScopeDenied, format!("{what} does not allow {service}"))
                .why(format!("it allows: {}", allowed.as_deref().unwrap_or("nothing")))
                .hint(format!(
                    "ask its owner to share it, or request access: {HOMING} handshake {what} \
                     --allow {service}"
                ))
        }
        Failure::RequestChanged { what } => ApiError::new(
            Code::StaleSequence,
            format!("the request from {what} has changed since it was shown"),
        )
        .why("it may ask for more now, so nothing was approved")
        .hint(format!("review it again: {HOMING} pending")),
        Failure::NoRequest { what } => ApiError::new(
            Code::NotFound,
            format!("no pending request from {what}"),
        )
        .why("trust begins with a request; the members of a fleet follow its policy instead")
        .hint(format!(
            "to see who has asked: {HOMING} pending; to ask first: {HOMING} handshake {what}"
        )),
        Failure::BeyondPolicy { .. } => ApiError::new(
            Code::Usage,
            format!("this would widen a grant to {what} that goes beyond the fleet's policy"),
        )
        .why("the grant replaces the policy and outlives a removal from the fleet")
        .hint(format!(
            "add --beyond-policy (`beyond_policy` in the API), or return to the policy: \
                     {HOMING} trust reset {what}"
        )),
        Failure::Offline { last_seen, tried, .. } => offline(what, *last_seen, tried, now),
        Failure::NoRoute { missing, .. } => {
            ApiError::new(Code::NoRoute, format!("no route to {what}")).why(missing).hint(format!(
                "add a relay: {HOMING} restart --relay 'URL'; or add the peer's ticket: {HOMING} \
                     up --peer TICKET"
            ))
        }
        Failure::Timeout { what } | Failure::Busy { what } => {
            ApiError::new(Code::Timeout, format!("timed out waiting for {what}"))
                .hint(format!("use a longer --timeout, or check the path: {HOMING} status"))
        }
        Failure::Myself => ApiError::new(Code::Usage, format!("{what} is this agent itself"))
            .hint("specify another agent"),
        Failure::OwnService { service, cause } => own_service(service, *cause),
        Failure::Superseded { by } => in_use(by),
        Failure::Retired { .. } => keys::retired(what),
        Failure::Limit { what, max } => {
            ApiError::new(Code::LimitReached, format!("limit reached: at most {max} {what}"))
        }
        Failure::ReferenceOver { ends: None, .. } => {
            ApiError::new(Code::Withdrawn, format!("{what} was withdrawn by its owner"))
        }
        Failure::ReferenceOver { ends: Some(ends), .. } => {
            ApiError::new(Code::NotFound, format!("{what} has expired"))
                .why(format!("it was valid until {ends}, and only its owner can renew it"))
                .hint("bring its owner back online, which renews the reference automatically")
        }
        Failure::Storage { fault, applied } => homing_home::store::unsaved(*fault, *applied),
        Failure::Fleet(failure) => crate::problem::fleet::of_failure(me, what, failure),
        Failure::Disabled { .. } => dht_disabled(),
        Failure::Invalid(why) => ApiError::new(Code::Usage, why),
    }
}

fn in_use(by: &InstanceId) -> ApiError {
    ApiError::new(Code::IdentityInUse, "a newer instance of this identity is running elsewhere")
        .why(format!("the newer instance is {by}; this one is inactive"))
        .hint(format!("stop the other instance, or take over here: {HOMING} restart --takeover"))
}

/// Returns the error for an operation that needs the DHT while `dht.enabled` is false.
pub fn dht_disabled() -> ApiError {
    ApiError::new(Code::DhtDisabled, "the DHT is disabled on this node")
        .why("dht.enabled is false")
        .hint(format!("{HOMING} config set dht.enabled true, then: {HOMING} restart"))
}

fn not_found(what: &str, asked: usize) -> ApiError {
    if let Ok(name) = what.parse() {
        return crate::problem::fleet::no_such_member(&name);
    }
    let why = match asked {
        0 => "it is unknown here and in this agent's fleets, and no other neighbour was asked"
            .to_owned(),
        1 => "it is unknown to this agent and to the one neighbour queried".to_owned(),
        n => format!("it is unknown to this agent and to the {n} neighbours queried"),
    };
    ApiError::new(Code::NotFound, format!("{what} was not found")).why(why).hint(format!(
        "join through a peer that knows it: {HOMING} up --peer TICKET; on that peer, `homing \
             info --ticket` prints the ticket"
    ))
}

/// Adds clock skew as a possible cause of a failure, since it makes records, grants and memberships
/// invalid.
pub fn with_wrong_clock(mut error: ApiError, failure: &Failure, skew: &str) -> ApiError {
    match failure {
        Failure::Fleet(fleet) => match &fleet.cause {
            FleetCause::Own(cause) | FleetCause::Peer { error: cause, .. }
                if is_untimely(cause) =>
            {
                error.message = format!("cannot verify a membership of fleet {}", fleet.fleet);
            }
            _ => return error,
        },
        _ if is_unreachable(failure) || error.code == Code::TrustExpired => {}
        _ => return error,
    }
    error
        .and_why(&format!("the clock of this machine or of a peer is wrong: {skew}"))
        .hint("set the clock with NTP: timedatectl set-ntp true; then retry")
}

/// Adds the peers and relays with another protocol version as a possible cause of an unreachable peer.
pub fn with_other_versions(error: ApiError, failure: &Failure, advice: &str) -> ApiError {
    if !is_unreachable(failure) {
        return error;
    }
    error.and_why(advice)
}

/// Explains how to find a silent peer when no relay or neighbour can report its new address.
pub fn without_relay(error: ApiError) -> ApiError {
    if error.code != Code::PeerOffline {
        return error;
    }
    let hint = reintroduce(error.hint.as_deref());
    error.hint(hint)
}

/// Adds the next step for two agents without a relay, which lose each other if both have moved.
pub fn reintroduce(hint: Option<&str>) -> String {
    let before = hint.map_or_default(|hint| format!("{hint}; "));
    format!(
        "{before}if it is running, use the ticket that it prints now: {HOMING} up --peer TICKET; \
         a relay lets agents find each other after both have moved: {HOMING} restart --relay 'URL'"
    )
}

/// Returns whether a peer could not be found or reached.
fn is_unreachable(failure: &Failure) -> bool {
    use Failure::{NoRoute, NotFound, Offline, Timeout};
    matches!(failure, NotFound { .. } | NoRoute { .. } | Offline { .. } | Timeout { .. })
}

/// Adds unresponsive relays as a possible cause of an unreachable peer.
pub fn with_dead_relays(error: ApiError, failure: &Failure, relays: &[RelayHealth]) -> ApiError {
    if !is_unreachable(failure) || relays.is_empty() {
        return error;
    }
    blame_relays(error, relays)
}

/// Adds that this agent has no relay, so that the user does not wait for a peer that is running.
pub fn blame_relays(error: ApiError, relays: &[RelayHealth]) -> ApiError {
    error.and_why(&no_relay_answers(relays)).hint(check_relays())
}

/// Reports a known peer that this agent cannot ask, because it reaches nobody.
pub fn cut_off(what: &str, relays: &[RelayHealth]) -> ApiError {
    ApiError::not_answering(what, no_relay_answers(relays)).hint(check_relays())
}

/// Lists the relays of an agent that is connected to none, each with its failure.
pub fn no_relay_answers(relays: &[RelayHealth]) -> String {
    let describe =
        |relay: &RelayHealth| format!("{} ({})", relay.relay.authority(), relay.why_down());
    let dead: Vec<_> = relays.iter().map(describe).collect();
    format!("no relay answers: {}", dead.join(", "))
}

/// Returns the next step for an agent that is connected to no relay.
pub fn check_relays() -> String {
    format!("check the relay and your connection to it: {HOMING} netcheck")
}

/// Explains trust that has expired or been withdrawn. Such peers disconnect, but are not offline.
pub fn ended_trust(what: &str, state: TrustState) -> Option<ApiError> {
    use TrustState::{Mutual, None, Pending, Requested};
    (!matches!(state, None | Pending | Requested | Mutual)).then(|| not_trusted(what, state))
}

fn not_trusted(what: &str, state: TrustState) -> ApiError {
    let handshake = format!("{HOMING} handshake {what}");
    let (message, hint) = match state {
        TrustState::Requested => (
            format!("{what} has not approved you yet"),
            format!("ask its owner to approve the request, then: {HOMING} wait trusted {what}"),
        ),
        TrustState::Pending => {
            (format!("{what} is waiting for your approval"), format!("{HOMING} approve {what}"))
        }
        TrustState::Expired => (
            format!("trust with {what} has expired"),
            format!("renew it on the same terms: {handshake}"),
        ),
        TrustState::RejectedByPeer | TrustState::RevokedByPeer => (
            format!("{what} has rejected or revoked trust, or ended its share"),
            format!("ask its owner for a new share, or ask for trust: {handshake}"),
        ),
        TrustState::RejectedByUs | TrustState::RevokedByUs => (
            format!("you have rejected or revoked trust in {what}, or ended its share"),
            format!("to lend it one service: {HOMING} share SERVICE; to trust it: {handshake}"),
        ),
        _ => (format!("{what} is not a trusted peer"), handshake),
    };

    let code = if state == TrustState::Expired { Code::TrustExpired } else { Code::PeerNotTrusted };
    ApiError::new(code, message).hint(hint)
}

/// Explains a refusal by the peer that `what` names.
pub fn of_refusal(what: &str, refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::NotTrusted => {
            ApiError::new(Code::PeerNotTrusted, format!("{what} does not trust you"))
                .hint(format!("{HOMING} handshake {what}"))
        }
        Refusal::ScopeDenied => ApiError::new(
            Code::ScopeDenied,
            format!("{what} does not allow you to use this service"),
        )
        .hint(format!("see what it allows: {HOMING} trust show {what}")),
        Refusal::TrustExpired => not_trusted(what, TrustState::Expired),
        Refusal::RateLimited => {
            ApiError::new(Code::RateLimited, format!("{what} is rate-limiting requests"))
                .retry_after_ms(1_000)
        }
        Refusal::NoSuchService => {
            ApiError::new(Code::NoSuchService, format!("{what} exposes no such service"))
                .hint("on that agent: homing expose TARGET, or homing listen PORT")
        }
    }
}

fn offline(what: &str, last_seen: Option<Wall>, tried: &[String], now: Wall) -> ApiError {
    let seen = match last_seen {
        Some(at) => format!("last seen {} ago", words::duration(now.since(at))),
        None => "this agent has no record of connecting to it".to_owned(),
    };
    match tried {
        [] => ApiError::not_answering(what, seen),
        tried => ApiError::not_answering(what, format!("{seen}; tried {}", tried.join(", "))),
    }
}

/// Reports a stream timeout that was too short to conclude that the peer is offline.
pub fn timeout_too_short(what: &str) -> ApiError {
    ApiError::new(Code::Timeout, format!("{what} did not accept the stream in time"))
        .hint(format!("use a longer --timeout, or check the path: {HOMING} status"))
}

/// Reports a peer that neither accepted nor refused a stream.
pub fn silent(what: &str, within: std::time::Duration) -> ApiError {
    let within = words::seconds(within);
    ApiError::not_answering(
        what,
        format!("it neither accepted nor refused the stream within {within}"),
    )
}

/// Describes a stream that failed to open or broke.
pub fn of_stream(what: &str, service: &Service, error: &StreamError) -> ApiError {
    match error {
        StreamError::Refused(Refusal::ScopeDenied) => {
            of_refusal(what, Refusal::ScopeDenied).hint(format!(
                "see why: {HOMING} explain {what}/{service}; or request access: {HOMING} \
                 handshake {what} --allow {service}"
            ))
        }
        StreamError::Refused(refusal) => of_refusal(what, *refusal),
        StreamError::Reset(cause) => cause.error(),
        StreamError::Draining => draining(what),
        StreamError::Restarting => {
            ApiError::new(Code::TargetDown, format!("service {service} on {what} is restarting"))
                .why("the program that served it has just ended, and has not come back")
                .hint("try again, or start that program")
        }
        StreamError::NoAddress | StreamError::Unreachable(_) => {
            ApiError::not_answering(what, error.to_string())
        }
        other => ApiError::new(Code::StreamBroken, format!("the stream with {what} broke"))
            .why(other.to_string())
            .hint("try again; `connect` does that itself if you add --retry"),
    }
}

/// Explains that a peer refuses new streams because it is about to stop.
pub fn draining(what: &str) -> ApiError {
    ApiError::new(Code::PeerOffline, format!("{what} is draining"))
        .why("it takes no new calls, and no successor has taken over")
        .hint("start its successor, or run on that agent: homing drain --cancel")
}

/// Builds the error for a stream that was open when trust ended.
pub fn trust_ended(peer: NodeId) -> ApiError {
    let peer = peer.fmt_short();
    ApiError::new(Code::PeerNotTrusted, format!("trust with {peer} ended"))
        .why(
            "streams close when trust is revoked or expires, when a fleet membership ends, or when \
             the peer reports that its key was stolen; in the last case, call again",
        )
        .hint(format!("{HOMING} trust show {peer}"))
}

/// Returns the error that ends a stream whose peer may no longer use `service`.
pub fn scope_narrowed(peer: NodeId, service: &Service) -> ApiError {
    ApiError::new(Code::ScopeDenied, format!("this peer is no longer allowed to use {service}"))
        .why("its grant or the fleet's policy was narrowed, which closes streams to the removed services")
        .hint(format!("see why: {HOMING} explain {peer} self/{service}"))
}

/// Describes a peer that lacks the evidence that this agent requires.
fn unattested(peer: &str, reason: &str) -> ApiError {
    ApiError::new(Code::AttestationRejected, format!("{peer} failed attestation"))
        .why(reason)
        .hint(format!("see what is required: {HOMING} attest status"))
}

/// Describes a peer's refusal of this agent's evidence.
pub fn evidence_refused(peer: &str, reason: &str) -> ApiError {
    ApiError::new(
        Code::AttestationRejected,
        format!("{peer} requires attestation, which this agent failed"),
    )
    .why(reason)
    .hint(format!("see what this machine can present: {HOMING} attest --dry-run"))
}

/// Returns the error for a request that the daemon cannot serve because it is shutting down.
pub fn stopping() -> ApiError {
    ApiError::new(Code::DaemonNotRunning, "the daemon is stopping").hint(format!("{HOMING} up"))
}

fn own_service(service: &Service, cause: OwnDenial) -> ApiError {
    let message = format!("this agent may not use its own service {service}");
    match cause {
        OwnDenial::Sandboxed => ApiError::new(Code::PolicyDenied, message)
            .why(
                "with gateway.mesh_only, a fleet's policy has to allow that, and it is in no fleet",
            )
            .hint(format!(
                "join or create a fleet, or: {HOMING} config set gateway.mesh_only false"
            )),
        OwnDenial::NeedsEvidence => ApiError::new(Code::AttestationRejected, message)
            .why("the service requires attestation, which an agent does not give to itself")
            .hint("call it from an attested peer, or call the program directly"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me() -> NodeId {
        homing_home::identity_file::generate().node_id()
    }

    #[test]
    fn clock_skew_is_reported_as_a_possible_cause() {
        let lost = Failure::NotFound { what: "gpu-7".into(), asked: 1 };
        let error = with_wrong_clock(of_failure(me(), "gpu-7", &lost, Wall(0)), &lost, "by 90.0 s");
        assert!(error.why.unwrap().ends_with("of a peer is wrong: by 90.0 s"));
        assert!(error.hint.unwrap().starts_with("set the clock"));
        let mine = Failure::Myself;
        let error = with_wrong_clock(of_failure(me(), "me", &mine, Wall(0)), &mine, "by 90.0 s");
        assert_eq!(error.why, None);
    }

    #[test]
    fn a_namesake_is_suggested_only_if_the_peer_may_have_been_replaced() {
        let advised = |error| with_namesake(error, &"gpu-7".parse().unwrap(), me()).hint.unwrap();
        assert!(advised(offline("gpu-7", None, &[], Wall(0))).contains("name alias gpu-7"));
        assert!(advised(keys::retired("gpu-7")).contains("name alias gpu-7"));
        assert_eq!(advised(ApiError::new(Code::LimitReached, "busy").hint("wait")), "wait");
    }

    #[test]
    fn a_timeout_says_what_was_awaited() {
        let late = Failure::Timeout { what: "the DHT to answer".into() };
        let error = of_failure(me(), "gpu-7", &late, Wall(0));
        assert_eq!(error.message, "timed out waiting for the DHT to answer");
    }

    #[test]
    fn a_silent_peer_can_be_awaited_or_checked_on_its_host() {
        let hint = offline("gpu-7", None, &[], Wall(0)).hint.unwrap();
        assert!(hint.contains("wait online gpu-7"), "{hint}");
        assert!(hint.ends_with("on its host: homing doctor"), "{hint}");
    }

    #[test]
    fn a_failed_lookup_lists_unreachable_relays() {
        let relay = "https://198.51.100.7:3340/".parse().unwrap();
        let down = [RelayHealth { relay, error: None }];
        let lost = Failure::NotFound { what: "gpu-7".into(), asked: 0 };
        let error = with_dead_relays(of_failure(me(), "gpu-7", &lost, Wall(0)), &lost, &down);
        assert_eq!(error.code, Code::NotFound);
        assert!(error.why.unwrap().contains("no relay answers: 198.51.100.7:3340 (no connection"));

        let mine = Failure::Myself;
        let error = with_dead_relays(of_failure(me(), "me", &mine, Wall(0)), &mine, &down);
        assert_eq!(error.why, None, "has nothing to do with relays");
    }
}
