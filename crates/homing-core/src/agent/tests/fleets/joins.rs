//! Grants that were made before both sides were members.

use super::handshakes::{allow, beyond, reset};
use super::*;

impl Fleet {
    /// Starts the database and the worker outside the fleet, and runs their handshake.
    fn paired(request: Command, answer: Command) -> Self {
        let mut fleet = Self::empty(member);
        fleet.start(DB, "postgres");
        fleet.start(WORKER, "worker-1");
        fleet.world.run_for(secs(2));
        fleet.run(WORKER, request);
        fleet.run(DB, answer);
        fleet
    }

    fn enter(&mut self, agents: &[u8]) {
        for n in agents {
            let token = self.invite(if *n == DB { "db" } else { "worker" }, |_| {});
            self.join(*n, &token).unwrap();
            self.world.run_for(secs(3));
        }
    }

    fn access_of_worker(&self) -> crate::access::Access<'_> {
        self.world.agent(DB).access(self.world.clock(DB), id(WORKER))
    }

    fn permits(&self, service: &str) -> bool {
        self.access_of_worker().incoming(&service.parse().unwrap()).is_permitted()
    }
}

#[test]
fn the_second_join_closes_only_the_streams_that_the_policy_denies() {
    for [first, second] in [[DB, WORKER], [WORKER, DB]] {
        let mut fleet = Fleet::paired(handshake(DB), approve(WORKER));
        fleet.enter(&[first]);
        assert!(fleet.reaches("22") && fleet.reaches("5432"));
        fleet.enter(&[second]);
        let scopes = fleet.world.log.iter().filter_map(|entry| match entry {
            (DB, Output::Confine { scope, .. }) => Some(scope.to_string()),
            _ => None,
        });
        let mut scopes: Vec<_> = scopes.collect();
        scopes.dedup();
        assert_eq!(scopes, ["5432"]);
        assert!(!fleet.has_severed(DB, WORKER) && fleet.reaches("5432"));
        assert!(!fleet.permits("22") && !fleet.authorizes(WORKER, DB, "22"));
    }
}

#[test]
fn the_full_grant_does_not_return_when_a_membership_ends() {
    let ends: [fn(&mut Fleet); 3] = [
        Fleet::remove_worker,
        |fleet| fleet.run(WORKER, Command::Fleet(FleetCommand::Leave(fleet.ledger.id()))),
        |fleet| fleet.run(DB, Command::Fleet(FleetCommand::Leave(fleet.ledger.id()))),
    ];
    for end in ends {
        let mut fleet = Fleet::paired(handshake(DB), approve(WORKER));
        fleet.enter(&[DB, WORKER]);
        end(&mut fleet);
        fleet.start(DB, "postgres");
        fleet.world.run_for(secs(5));
        assert!(!fleet.permits("22") && !fleet.permits("5432"));
    }
}

#[test]
fn a_member_that_came_and_went_while_the_owner_was_away_loses_its_grant() {
    let ends: [fn(&mut Fleet); 2] = [Fleet::remove_worker, |fleet| {
        fleet.run(WORKER, Command::Fleet(FleetCommand::Leave(fleet.ledger.id())));
    }];
    for end in ends {
        let mut fleet = Fleet::paired(handshake(DB), approve(WORKER));
        fleet.enter(&[DB]);
        fleet.world.kill(DB);
        fleet.enter(&[WORKER]);
        end(&mut fleet);
        fleet.start(DB, "postgres");
        fleet.world.run_for(secs(10));
        assert!(!fleet.permits("22"));
    }
}

#[test]
fn a_requester_can_exempt_only_its_own_services() {
    let mut fleet = Fleet::paired(beyond(handshake(DB)), approve(WORKER));
    fleet.enter(&[DB, WORKER]);
    assert!(!fleet.permits("22") && fleet.authorizes(WORKER, DB, "22"));
    let access = fleet.access_of_worker();
    assert!(access.theirs_exceeds_policy() && !access.ours_exceeds_policy());
}

#[test]
fn an_exception_is_reported_while_it_allows_more_than_the_policy() {
    let mut fleet = Fleet::paired(handshake(DB), allow(WORKER, &["5432"]));
    fleet.run(DB, beyond(approve(WORKER)));
    fleet.enter(&[DB, WORKER]);
    assert!(!fleet.access_of_worker().ours_exceeds_policy());
    for policy in [POLICY.replace("5432", "6432"), POLICY.replace("]}]", r#"], "rate": "1/s"}]"#)] {
        fleet.set_policy(&policy);
        assert!(fleet.reaches("5432") && fleet.access_of_worker().ours_exceeds_policy());
    }
    fleet.run(DB, reset(WORKER));
    assert!(fleet.reaches("http") && !fleet.access_of_worker().ours_exceeds_policy());
}

#[test]
fn an_exception_that_is_widened_without_the_flag_defers() {
    let mut fleet = Fleet::paired(handshake(DB), beyond(allow(WORKER, &["22"])));
    fleet.run(DB, allow(WORKER, &["22", "5432"]));
    fleet.enter(&[DB, WORKER]);
    assert!(fleet.permits("5432") && !fleet.permits("22"));
    assert_eq!(fleet.access_of_worker().denied_by_policy(), ["22"]);
}

#[test]
fn a_join_leaves_a_request_for_more_access_open() {
    let mut fleet = Fleet::paired(handshake(DB), allow(WORKER, &["5432"]));
    let peer = PeerRef::NodeId(id(DB));
    let services = Some(vec!["http".parse().unwrap()]);
    fleet.run(WORKER, Command::Handshake { peer, reason: None, services, lifetime: None });
    fleet.enter(&[DB, WORKER]);
    assert!(!fleet.permits("http"));
    fleet.run(DB, approve(WORKER));
    assert!(fleet.permits("http"));
}
