//! Confirmations, extensions, closures and compaction, over months and years.

use std::assert_matches;

use homing_types::fleet::{Membership, Notice, Terms, UseLimit};

use super::*;

const DAY: u64 = 86_400;

impl Fleet {
    fn invite_to_stay(&mut self, tag: &str) -> Token {
        self.invite(tag, |invitation| invitation.lasting = Some(true))
    }

    /// Starts `postgres` and `worker-1` as members that are to stay.
    pub(super) fn lasting() -> (Self, Token) {
        let mut fleet = Self::empty(member);
        let (db, worker) = (fleet.invite_to_stay("db"), fleet.invite_to_stay("worker"));
        fleet.add(DB, "postgres", &db);
        fleet.add(WORKER, "worker-1", &worker);
        (fleet, worker)
    }

    /// Confirms members as the administrator's shell does, and returns the confirmations.
    pub(super) fn confirm(&mut self) -> Vec<Notice> {
        let now = self.world.clock(ADMIN);
        let due =
            self.world.agent(ADMIN).unconfirmed(now, self.ledger.name(), &self.signer.public());
        let Some((ledger, members)) = due else { return Vec::new() };
        let sign = |member| ledger.confirm(now.wall, &self.signer, member).unwrap();
        let notices: Vec<_> = members.iter().map(sign).collect();
        self.command(ADMIN, FleetCommand::Confirm(notices.clone())).unwrap();
        self.world.run_for(secs(2));
        notices
    }

    /// Stops every node for some days, and then starts the relay and these agents.
    pub(super) fn skip(&mut self, days: u64, returning: &[u8]) {
        let relay = self.world.nodes[&9].settings.clone();
        (1..=9).for_each(|n| self.world.kill(n));
        self.world.run_for(secs(days * DAY));
        self.world.start(9, relay);
        returning.iter().for_each(|n| self.start(*n, ""));
        if returning.contains(&ADMIN) {
            self.administer(ADMIN);
        }
        self.world.run_for(secs(3));
    }

    fn spread(&mut self) {
        let notices = self.ledger.notices().cloned().collect();
        self.command(ADMIN, FleetCommand::Publish(notices)).unwrap();
        self.world.run_for(secs(2));
    }

    fn extend(&mut self, token: &Token, days: u64, lasting: bool) {
        let now = self.world.clock(ADMIN).wall;
        let expires = now.after(secs(days * DAY));
        self.ledger.extend(now, &self.signer, token.notice(), expires, lasting).unwrap();
        self.spread();
    }

    fn is_confirmed(&self, n: u8) -> bool {
        self.view(n).membership.unwrap().is_confirmed()
    }
}

#[test]
fn confirmed_members_outlast_their_token_which_then_admits_nobody() {
    let (mut fleet, worker) = Fleet::lasting();
    assert_eq!(fleet.view(ADMIN).endings.iter().map(|e| e.members).sum::<usize>(), 2);
    fleet.open_stream(WORKER);
    assert_eq!(fleet.confirm().len(), 2);
    assert!(!fleet.has_severed(DB, WORKER));
    assert_eq!((fleet.view(WORKER).ends, fleet.view(ADMIN).endings), (None, Vec::new()));
    fleet.skip(400, &[DB, WORKER, 3]);
    fleet.open_stream(WORKER);
    assert_matches!(fleet.join(WORKER, &worker), Ok(Answer::Done { changed: false }));
    // A stranger asks the fleet whether the invitation has been extended, and stays out.
    assert!(fleet.join(3, &worker).is_ok());
    fleet.world.run_for(secs(5));
    assert_matches!(fleet.view(3).validity, Some(Err(FleetError::InvitationExpired { .. })));
    assert!(fleet.roster(DB).iter().all(|entry| entry.membership.node_id() != id(3)));
}

#[test]
fn a_trusted_relay_confirms_each_member_as_it_links() {
    let mut fleet = Fleet::empty(relayed);
    let key = fleet.world.agent(9).fleet_state().confirmers().next().unwrap();
    fleet.publish(fleet.ledger.relay_trust(key, "relay".parse().unwrap()).unwrap());
    let token = fleet.invite_to_stay("later-tag");
    fleet.world.kill(ADMIN);
    for n in 1..=3 {
        fleet.add(n, &format!("worker-{n}"), &token);
        assert!(fleet.is_confirmed(n));
    }
}

#[test]
fn a_relay_holds_a_confirmation_for_a_member_that_never_meets_the_signer() {
    let (mut fleet, worker) = Fleet::lasting();
    fleet.world.kill(ADMIN);
    fleet.add(3, "laptop-3", &worker);
    fleet.skip(3, &[ADMIN, DB]);
    assert_eq!(fleet.confirm().len(), 3);
    fleet.skip(300, &[ADMIN, DB]);
    let absent = fleet.roster(ADMIN).into_iter().find(|entry| entry.membership.node_id() == id(3));
    assert!(absent.is_some_and(|entry| entry.holds_name && entry.confirmation.is_some()));
    fleet.world.run_for(secs(70));
    fleet.skip(1, &[DB, 3]);
    assert!(fleet.is_confirmed(3));
    fleet.open_stream(3);
}

#[test]
fn a_confirmed_member_stays_confirmed_when_it_joins_again_without_its_store() {
    let (mut fleet, worker) = Fleet::lasting();
    fleet.confirm();
    [ADMIN, WORKER].into_iter().for_each(|n| fleet.world.kill(n));
    fleet.world.disks.remove(&WORKER);
    fleet.world.dark.insert(WORKER);
    fleet.add(WORKER, "worker-1", &worker);
    fleet.world.dark.clear();
    fleet.world.run_for(secs(70));
    assert!(fleet.is_confirmed(WORKER));
}

#[test]
fn an_invitation_with_an_expiry_gets_no_confirmations_until_it_is_made_to_last() {
    let (mut fleet, db, worker) = Fleet::new(member);
    assert!(fleet.confirm().is_empty());
    fleet.extend(&db, 30, false);
    fleet.skip(10, &[ADMIN, DB, WORKER]);
    assert_eq!(fleet.validity(DB), Ok(()));
    assert_matches!(fleet.validity(WORKER), Err(FleetError::InvitationExpired { .. }));
    fleet.extend(&worker, 1, true);
    assert_eq!(fleet.confirm().len(), 1);
    fleet.skip(10, &[ADMIN, DB, WORKER]);
    fleet.open_stream(WORKER);
    fleet.publish(Body::Revocation { invitation: worker.invitation().key });
    assert!(fleet.has_severed(DB, WORKER));
}

#[test]
fn an_administrator_that_was_away_knows_for_a_month_who_has_ended() {
    let (mut fleet, ..) = Fleet::new(relayed);
    for (days, ended) in [(35, 2), (3, 0)] {
        fleet.skip(days, &[ADMIN]);
        fleet.world.run_for(secs(70));
        assert_eq!(fleet.view(ADMIN).endings.iter().map(|e| e.members).sum::<usize>(), ended);
    }
}

#[test]
fn a_closed_invitation_keeps_its_members_and_refuses_even_a_backdated_one() {
    let (mut fleet, _, worker) = Fleet::new(member);
    let joined = fleet.world.clock(3).wall;
    fleet.open_stream(WORKER);
    for body in Ledger::closure(worker.notice(), [id(WORKER)].into_iter()) {
        fleet.publish(body);
    }
    assert!(!fleet.has_severed(DB, WORKER));
    fleet.add(3, "late", &worker);
    assert_matches!(fleet.validity(3), Err(FleetError::Closed { .. }));
    let terms = Terms::new(joined, key(4).public(), worker.invitation());
    let backdated =
        Membership::issue(joined, &key(4), worker.notice(), worker.secret(), terms).unwrap();
    let verdict = fleet.view(DB).ledger.check(fleet.world.clock(DB).wall, &backdated);
    assert_matches!(verdict, Err(FleetError::Closed { .. }));
}

#[test]
fn an_exclusion_holds_against_newer_tokens_until_a_readmission() {
    let (mut fleet, _) = Fleet::lasting();
    fleet.confirm();
    fleet.publish(Body::Exclusion { members: vec![id(WORKER)] });
    let newer = fleet.invite_to_stay("worker");
    assert_refused(fleet.join(WORKER, &newer), "was removed");
    fleet.skip(5, &[ADMIN, DB, WORKER]);
    fleet.publish(Body::Readmission { members: vec![id(WORKER)] });
    fleet.world.run_for(secs(2));
    fleet.open_stream(WORKER);
}

#[test]
fn an_older_token_does_not_undo_a_newer_one() {
    let (mut fleet, _, older) = Fleet::new(member);
    let newer = fleet.invite("other", |_| {});
    fleet.join(WORKER, &newer).unwrap();
    assert_matches!(fleet.join(WORKER, &older), Ok(Answer::Done { changed: false }));
    fleet.publish(Body::Revocation { invitation: newer.invitation().key });
    assert_matches!(fleet.join(WORKER, &older), Ok(Answer::Done { changed: true }));
}

#[test]
fn a_rotation_keeps_only_the_confirmations_that_were_retained() {
    let (mut fleet, _) = Fleet::lasting();
    fleet.confirm();
    let kept = fleet.roster(ADMIN).into_iter().filter(|entry| entry.membership.node_id() == id(DB));
    for body in fleet.ledger.retention(kept.filter_map(|entry| entry.confirmation)) {
        fleet.publish(body);
    }
    fleet.publish(fleet.ledger.rotation(key(102).public()));
    assert_eq!(fleet.validity(DB), Ok(()));
    assert_matches!(fleet.validity(WORKER), Err(FleetError::Unauthorized { .. }));
}

#[test]
fn a_member_reports_the_removal_that_an_offline_dismissal_undoes() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.publish(Body::Delegation { key: key(101).public(), name: "ci".parse().unwrap() });
    let offline = fleet.ledger.dismissal(key(101).public());
    fleet.signer = key(101);
    fleet.publish(Body::Exclusion { members: vec![id(WORKER)] });
    fleet.signer = key(100);
    fleet.publish(offline);
    let is_report = |event: &&Event| {
        let Event::Fleet(FleetEvent { change: FleetChange::Undone(losses), .. }) = event else {
            return false;
        };
        losses.removals == 1
    };
    assert!(fleet.world.events(DB).iter().any(is_report));
}

#[test]
fn a_confirmer_confirms_its_tags_and_signs_nothing_else() {
    let (mut fleet, _) = Fleet::lasting();
    let (name, tags) = ("relay".parse().unwrap(), vec!["worker".parse().unwrap()]);
    fleet.publish(Body::Confirmer { key: key(101).public(), name, tags });
    fleet.signer = key(101);
    fleet.confirm();
    assert_eq!((fleet.is_confirmed(WORKER), fleet.is_confirmed(DB)), (true, false));
    let (now, removal) = (fleet.world.clock(ADMIN).wall, Body::Exclusion { members: vec![id(DB)] });
    assert_matches!(
        fleet.ledger.sign(now, &key(101), removal),
        Err(FleetError::Unauthorized { .. })
    );
}

#[test]
fn a_confirmed_member_needs_no_counter_and_a_revoked_counter_admits_nobody() {
    let (mut fleet, db, _) = Fleet::new(member);
    let counted = fleet.invite("worker", |invitation| {
        invitation.limit = Some(UseLimit { count: 5, counter: key(DB).public() });
        invitation.lasting = Some(true);
    });
    fleet.add(3, "worker-3", &counted);
    fleet.confirm();
    fleet.publish(Body::Revocation { invitation: db.invitation().key });
    fleet.add(4, "worker-4", &counted);
    assert_eq!(fleet.validity(4), Err(FleetError::Uncounted));
    fleet.skip(30, &[3]);
    assert_eq!(fleet.validity(3), Ok(()));
}

#[test]
fn a_running_ephemeral_member_is_confirmed_for_a_limited_time() {
    let (mut fleet, _) = Fleet::lasting();
    fleet.confirm();
    let pods = fleet.invite("worker", |i| (i.lasting, i.ephemeral) = (Some(true), Some(true)));
    fleet.add(3, "pod", &pods);
    assert!(fleet.confirm().is_empty());
    fleet.world.run_for(secs(200));
    assert_eq!(fleet.confirm().len(), 1);
    fleet.skip(60, &[ADMIN, DB, 3]);
    fleet.confirm();
    fleet.skip(60, &[DB, 3]);
    fleet.open_stream(3);
    fleet.skip(60, &[3]);
    assert_matches!(fleet.validity(3), Err(FleetError::InvitationExpired { .. }));
}

/// Makes and revokes a token and removes a member every half hour, while `postgres` is away.
/// `HOMING_TEST_TURNOVER=100000` runs it for almost six years.
#[test]
#[allow(clippy::disallowed_methods, reason = "the size of a test comes from its environment")]
fn turnover_keeps_the_ledger_small_and_lets_no_removed_key_return() {
    let count: u64 = std::env::var("HOMING_TEST_TURNOVER").map_or(3_000, |n| n.parse().unwrap());
    let (mut fleet, worker) = Fleet::lasting();
    fleet.confirm();
    let stolen = fleet.view(WORKER).membership.unwrap();
    let bytes = |n: u64, kind: u8| -> [u8; 32] {
        std::array::from_fn(|at| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[at % 8] ^ kind)
    };
    let (start, mut largest) = (fleet.world.clock(ADMIN).wall, 0);
    for n in 0..count {
        let (now, key) = (start.after(secs(n * 1_800)), homing_types::PublicKey(bytes(n, 1)));
        let mut invitation = Invitation::new(key, now.after(secs(30 * DAY)));
        invitation.lasting = Some(true);
        let members = vec![if n == 0 { id(WORKER) } else { NodeId(bytes(n, 2)) }];
        if fleet.ledger.needs_compaction() {
            largest = largest.max(fleet.ledger.usage().bytes);
            fleet.ledger.compact(now, &fleet.signer, None).unwrap();
        }
        let revocation = Body::Revocation { invitation: key };
        for body in [Body::Invitation(invitation), revocation, Body::Exclusion { members }] {
            fleet.ledger.sign(now, &fleet.signer, body).unwrap();
        }
    }
    println!("largest ledger: {largest} bytes");
    assert!(largest > 0 && largest as u64 <= 33 * count + 256 * 1_024, "{largest} bytes");
    fleet.skip(count / 48 + 1, &[ADMIN]);
    fleet.spread();
    fleet.skip(1, &[DB, WORKER]);
    let (now, ledger) = (fleet.world.clock(DB).wall, fleet.view(DB).ledger);
    assert_eq!(ledger.digest(), fleet.ledger.digest());
    assert!((1..count).all(|n| ledger.removal(NodeId(bytes(n, 2))).is_some()));
    assert!((0..count).all(|n| ledger.is_revoked(&homing_types::PublicKey(bytes(n, 1)))));
    let renewed = stolen.renew(now, &key(WORKER)).unwrap();
    assert_matches!(ledger.check(now, &renewed), Err(FleetError::Removed { .. }));
    assert_eq!(fleet.validity(DB), Ok(()));
    assert!(fleet.join(WORKER, &worker).is_err() && !fleet.authorizes(DB, WORKER, "5432"));
}
