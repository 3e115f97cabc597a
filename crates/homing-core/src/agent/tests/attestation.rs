//! Tests that agent 1 gives agent 2 access only while the shell reports matching evidence.

use std::assert_matches;

use homing_types::attestation::{Appraisal, Claims, EvidenceKind};

use super::world::*;
use crate::audit::Hash;
use crate::io::*;

fn requiring_tdx() -> World {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(2, 1);
    let requirement = Some("tdx,mrtd=01,max-age=60s".parse().unwrap());
    let peer = PeerRef::NodeId(id(2));
    world
        .command(1, Command::ApproveIf { peer, services: None, lifetime: None, requirement })
        .unwrap();
    world.run_for(secs(3));
    world
}

fn challenges(world: &World) -> Vec<Challenge> {
    let challenge = |(_, output): &(u8, Output)| match output {
        Output::Attestation(AttestationRequest::Challenge(challenge)) => Some(challenge.clone()),
        _ => None,
    };
    world.log.iter().filter_map(challenge).collect()
}

/// Reports the measurement that answers a challenge, or that the peer did not answer.
fn report(world: &mut World, challenge: Challenge, mrtd: Option<u8>) {
    let mut appraisal = Appraisal::default();
    appraisal.claims.extend(mrtd.map(|value| {
        let mut claims = Claims::new(EvidenceKind::Tdx);
        claims.measure("mrtd", &[value]);
        claims.endorsed = true;
        claims
    }));
    let report = Report { challenge, digest: mrtd.map(|value| Hash::digest(&[value])), appraisal };
    world.command(1, Command::Attestation(AttestationCommand::Report(Box::new(report)))).unwrap();
    world.run_for(millis(200));
}

fn answer(world: &mut World, mrtd: Option<u8>) {
    let latest = challenges(world).pop().unwrap();
    report(world, latest, mrtd);
}

fn stream(challenge: &Challenge) -> Command {
    Command::Authorize { endpoint: challenge.endpoint, service: "mcp".parse().unwrap() }
}

fn message(to: u8) -> Command {
    let draft = Draft {
        kind: MessageKind::Text,
        body: b"hi".to_vec(),
        source: None,
        lifetime: secs(600),
        tag: None,
    };
    Command::Send { peer: PeerRef::NodeId(id(to)), draft }
}

fn status(world: &World) -> EvidenceStatus {
    world.agent(1).attestation_views(world.clock(1)).remove(0).status
}

#[test]
fn a_lost_requirement_that_was_given_up_stays_so_after_a_crash_at_any_later_point() {
    let decide = |required: Option<&str>| {
        let required = required.map(|it| it.parse().unwrap());
        Command::Attestation(AttestationCommand::Decide("vault".parse().unwrap(), required))
    };
    let has_loss = |world: &World| world.agent(1).lost_restrictions().has_other_services;
    let mut answered = 0;
    for outputs in 1..8 {
        let mut world = World::new();
        world.start(1, settings(1, 0));
        world.command(1, decide(Some("tdx"))).unwrap();
        // The next run has the record, but not the file with the requirement.
        world.kill(1);
        world.start(1, settings(1, 1));
        let marks = world.disks[&1].own_record.as_ref().unwrap().restriction_marks();
        assert!(has_loss(&world) && !marks.is_empty());

        world.crash_after = Some((1, outputs));
        let request = world.begin(1, decide(None));
        if world.crash_after.take().is_some() {
            world.kill(1);
        }
        world.start(1, settings(1, 2));
        if world.replies.contains_key(&request) {
            answered += 1;
            assert!(!has_loss(&world), "crashed after {outputs} outputs");
        }
    }
    assert!(answered > 0);
}

#[test]
fn first_calls_in_both_directions_wait_for_the_verdict() {
    for (mrtd, allowed) in [(1, true), (2, false)] {
        let mut world = requiring_tdx();
        let outgoing = Command::Connect {
            peer: PeerRef::NodeId(id(2)),
            service: "mcp".parse().unwrap(),
            timeout: secs(5),
        };
        let incoming = stream(&challenges(&world)[0]);
        let calls = [world.begin(1, incoming), world.begin(2, ping(1)), world.begin(1, outgoing)];
        world.command(1, message(2)).unwrap();
        world.command(2, message(1)).unwrap();
        world.run_for(millis(300));
        let unread = |world: &World| [1, 2].map(|n| world.agent(n).inbox().count());
        assert!(calls.iter().all(|call| !world.replies.contains_key(call)));
        assert_eq!(unread(&world), [0, 0]);
        answer(&mut world, Some(mrtd));
        assert_eq!(calls.map(|call| world.replies[&call].is_ok()), [allowed; 3]);
        assert_eq!(unread(&world), [usize::from(allowed); 2]);
        assert_eq!(challenges(&world).len(), 1);
    }
}

#[test]
fn evidence_is_renewed_in_time_and_closes_streams_when_it_runs_out() {
    let mut world = requiring_tdx();
    answer(&mut world, Some(1));
    world.run_for(secs(30));
    assert_eq!(challenges(&world).len(), 2);
    answer(&mut world, Some(1));
    world.run_for(secs(40));
    answer(&mut world, None);
    assert_eq!(status(&world), EvidenceStatus::Verified);
    let (seen, first) = (world.log.len(), challenges(&world).remove(0));
    world.run_for(secs(20));
    assert_eq!(status(&world), EvidenceStatus::Expired);
    assert!(
        world.log[seen..]
            .iter()
            .any(|(_, o)| matches!(o, Output::Attestation(AttestationRequest::Enforce { .. })))
    );
    assert!(
        world.events(1).iter().any(|e| matches!(e, Event::Attestation { state: "expired", .. }))
    );
    let refused = world.command(1, stream(&first));
    assert_matches!(refused, Err(Failure::Unattested { reason, .. }) if reason.contains("expired"));
}

#[test]
fn a_verdict_does_not_follow_the_peer_to_a_new_instance() {
    let mut world = requiring_tdx();
    answer(&mut world, Some(1));
    let old = challenges(&world).remove(0);
    world.kill(2);
    world.start(2, member(2, 2));
    world.run_for(secs(5));
    report(&mut world, old.clone(), Some(1));
    assert_eq!(status(&world), EvidenceStatus::Unchecked);
    assert!(world.command(2, ping(1)).is_err());
    answer(&mut world, Some(1));
    world.command(2, ping(1)).unwrap();
    let service = "mcp".parse().unwrap();
    assert!(
        world
            .agent(1)
            .stream_objection(world.clock(1), (id(2), old.endpoint), &service, true)
            .is_some()
    );
}

#[test]
fn the_requirement_survives_other_approvals_a_restart_and_a_lost_store() {
    let mut world = requiring_tdx();
    let shorter = Command::Approve {
        peer: PeerRef::NodeId(id(2)),
        services: None,
        lifetime: Some(secs(900)),
    };
    world.command(1, shorter).unwrap();
    for run in [2, 3] {
        answer(&mut world, Some(1));
        world.command(2, ping(1)).unwrap();
        world.kill(1);
        world.disks.retain(|n, _| run == 2 || *n != 1);
        world.start(1, member(1, run));
        world.run_for(secs(10));
        assert_eq!(status(&world), EvidenceStatus::Unchecked);
        assert!(world.command(2, ping(1)).is_err());
    }
}

#[test]
fn an_earlier_unconditional_grant_cannot_be_restored() {
    let world = requiring_tdx();
    let unconditional = world.log.iter().find_map(|(n, output)| match output {
        Output::Persist(batch) if *n == 1 => batch.iter().find_map(|write| match write {
            Write::Statement(grant) if grant.to == id(2) => Some(grant.issued),
            _ => None,
        }),
        _ => None,
    });
    assert!(world.agent(1).own_record().unwrap().trust_floor.unwrap() > unconditional.unwrap());
}
