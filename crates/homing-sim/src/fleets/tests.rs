//! Small runs of the fleet scenario.

use homing_types::IdentityKey;
use homing_types::fleet::{Membership, Terms};

use super::fleet::Fleet;
use super::*;

fn scenario(members: usize) -> Scenario {
    Scenario { members, turnover: 1.0, hostile: 0.1, minutes: 30, seed: 1 }
}

fn report(members: usize) -> Report {
    run(scenario(members), &mut |_| ControlFlow::Continue(())).unwrap()
}

#[test]
fn no_attack_succeeds_and_costs_do_not_grow_with_the_fleet() {
    let (small, large) = (report(40), report(240));
    assert_eq!(large.attacks.len(), Attack::ALL.len());
    assert!(large.attacks.values().all(|attempts| attempts.accepted == 0), "{large:#?}");
    assert!(large.calls > 300);
    assert_eq!((large.calls_failed, large.ledgers_behind), (0, 0));
    assert!(large.state_bytes_per_member < small.state_bytes_per_member * 5 / 4);
    assert!(large.traffic_bytes_per_member_hour < small.traffic_bytes_per_member_hour * 5 / 4);
}

#[test]
fn a_genuine_membership_sent_the_same_way_as_an_attack_is_accepted() {
    let mut fleet = Fleet::new(scenario(10));
    fleet.start_member(0);
    let (key, token) = (IdentityKey::from_seed([1; 32]), &fleet.worker_token);
    let terms = Terms::new(fleet.network.wall(), key.public(), token.invitation());
    let genuine = Membership::sign_unchecked(&key, token.notice(), token.secret(), terms);
    assert!(fleet.present(0, key.node_id(), &genuine, &[]));
}
