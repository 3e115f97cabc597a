//! Handshakes between members narrow the policy, unless they say otherwise.

use super::*;

pub(super) fn beyond(command: Command) -> Command {
    Command::BeyondPolicy(Box::new(command))
}

pub(super) fn allow(whom: u8, services: &[&str]) -> Command {
    let services = Some(services.iter().map(|service| service.parse().unwrap()).collect());
    Command::Approve { peer: PeerRef::NodeId(id(whom)), services, lifetime: None }
}

pub(super) fn reset(whom: u8) -> Command {
    Command::ResetTrust { peer: PeerRef::NodeId(id(whom)) }
}

impl Fleet {
    /// Starts a fleet in which the worker has asked the database, which answers with `answer`.
    fn answering(answer: Command) -> Self {
        let (mut fleet, ..) = Self::new(member);
        fleet.open_stream(WORKER);
        fleet.run(WORKER, handshake(DB));
        fleet.run(DB, answer);
        fleet
    }

    #[track_caller]
    pub(super) fn run(&mut self, n: u8, command: Command) {
        self.world.command(n, command).unwrap();
        self.world.run_for(secs(3));
    }

    /// Returns whether the worker reaches a service of the database.
    pub(super) fn reaches(&mut self, service: &str) -> bool {
        self.connect(WORKER, &id(DB).to_string(), service).is_ok()
            && self.authorizes(DB, WORKER, service)
    }

    pub(super) fn remove_worker(&mut self) {
        self.publish(Body::Removal { members: vec![id(WORKER)] });
        self.world.run_for(secs(5));
    }
}

#[test]
fn an_approval_stays_within_the_policy_and_ends_with_the_membership() {
    let mut fleet = Fleet::answering(approve(WORKER));
    assert!(fleet.reaches("5432") && !fleet.authorizes(DB, WORKER, "22"));
    assert!(!fleet.authorizes(WORKER, DB, "22"));
    fleet.remove_worker();
    assert!(fleet.has_severed(DB, WORKER) && !fleet.authorizes(DB, WORKER, "5432"));
    assert_eq!(fleet.world.state(DB, WORKER), TrustState::None);
    fleet.run(DB, allow(WORKER, &["22"]));
    assert!(!fleet.authorizes(DB, WORKER, "22"));
}

#[test]
fn a_narrowing_grant_is_still_one_after_it_is_signed_again_and_restarted() {
    let mut fleet = Fleet::answering(approve(WORKER));
    fleet.run(DB, revoke(9));
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(5));
    assert!(fleet.reaches("5432") && !fleet.authorizes(DB, WORKER, "22"));
}

#[test]
fn a_grant_beyond_the_policy_is_one_way_and_outlives_a_removal() {
    let mut fleet = Fleet::answering(beyond(allow(WORKER, &["22"])));
    assert!(fleet.reaches("22") && !fleet.authorizes(WORKER, DB, "22"));
    fleet.remove_worker();
    assert!(fleet.reaches("22") && !fleet.authorizes(WORKER, DB, "ping"));
}

#[test]
fn a_grant_beyond_the_policy_shrinks_freely_but_grows_only_on_purpose() {
    let mut fleet = Fleet::answering(beyond(allow(WORKER, &["22", "23"])));
    fleet.run(DB, allow(WORKER, &["22"]));
    let widened = fleet.world.command(DB, allow(WORKER, &["22", "24"]));
    assert_eq!(widened.err(), Some(Failure::BeyondPolicy { peer: id(WORKER) }));
    assert!(fleet.reaches("22") && !fleet.reaches("23") && !fleet.reaches("24"));
}

#[test]
fn a_member_can_ask_for_a_service_that_the_policy_denies() {
    let mut fleet = Fleet::answering(approve(WORKER));
    let (peer, services) = (PeerRef::NodeId(id(DB)), Some(vec!["22".parse().unwrap()]));
    fleet.run(WORKER, Command::Handshake { peer, reason: None, services, lifetime: None });
    fleet.run(DB, beyond(approve(WORKER)));
    assert!(fleet.reaches("22") && !fleet.reaches("23"));
}

#[test]
fn a_reset_returns_a_pair_to_the_policy() {
    let reject = Command::Reject { peer: PeerRef::NodeId(id(WORKER)) };
    for answer in [beyond(approve(WORKER)), allow(WORKER, &["http"]), reject, revoke(WORKER)] {
        let mut fleet = Fleet::answering(answer);
        fleet.run(DB, reset(WORKER));
        assert!(fleet.reaches("5432") && !fleet.authorizes(DB, WORKER, "22"));
        assert_eq!(fleet.world.state(DB, WORKER), TrustState::Mutual);
    }
}

#[test]
fn a_member_cannot_reset_what_the_other_side_signed() {
    for answer in [allow(WORKER, &["http"]), revoke(WORKER)] {
        let mut fleet = Fleet::answering(answer);
        fleet.run(WORKER, reset(DB));
        assert!(!fleet.authorizes(DB, WORKER, "5432"));
    }
}

#[test]
fn a_handshake_after_a_revocation_restores_no_more_than_was_granted() {
    let mut fleet = Fleet::answering(allow(WORKER, &["http", "22"]));
    fleet.run(DB, revoke(WORKER));
    fleet.run(DB, handshake(WORKER));
    assert!(fleet.reaches("http"));
    assert!(!fleet.authorizes(DB, WORKER, "5432") && !fleet.authorizes(DB, WORKER, "22"));
}

#[test]
fn a_stranger_with_the_name_of_a_member_is_reported_once() {
    let (mut fleet, ..) = Fleet::new(relayed);
    fleet.start(7, "postgres");
    fleet.world.run_for(secs(2));
    fleet.run(7, handshake(WORKER));
    let reports = fleet.world.log.iter().filter_map(|entry| match entry {
        (WORKER, Output::Notify(crate::io::Event::MemberNameClaimed { peer, holder, .. })) => {
            Some((*peer, *holder))
        }
        _ => None,
    });
    assert_eq!(reports.collect::<Vec<_>>(), [(id(7), id(DB))]);
}
