//! Names and the roster.

use std::assert_matches;

use super::*;
use crate::fleets::wire::{FleetHello, FleetMessage};
use crate::message::Message;
use crate::messages::wire::{self, Mail};

#[test]
fn a_replacement_takes_over_a_name_and_the_commands_waiting_for_it() {
    let (mut fleet, db, _) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.world.dark.insert(DB);
    let waiting =
        fleet.world.begin(WORKER, Command::Ping { peer: name("postgres"), timeout: secs(10) });
    fleet.add(3, "postgres", &db);
    assert_matches!(fleet.world.replies[&waiting], Ok(Answer::Pinged { peer, .. }) if peer == id(3));
    assert!(fleet.has_severed(WORKER, DB));
    fleet.world.dark.clear();
    fleet.add(DB, "postgres", &db);
    assert_eq!(fleet.connect(WORKER, "postgres.research", "5432"), Ok(id(3)));
    assert_eq!(fleet.view(DB).name_holder, Some(id(3)));
}

#[test]
fn neither_outsiders_nor_other_tags_take_a_name() {
    let (mut fleet, _, worker) = Fleet::new(member);
    fleet.start(3, "postgres");
    fleet.add(4, "postgres", &worker);
    // The worker meets the impostor before it has heard of the database.
    fleet.world.command(4, ping(WORKER)).unwrap();
    fleet.open_stream(WORKER);
    assert_eq!(fleet.connect(WORKER, "postgres", "5432"), Ok(id(DB)));
    assert_eq!(fleet.world.view(WORKER, 4).unwrap().name, None);
    assert_eq!(fleet.view(4).name_holder, Some(id(DB)));
    assert_refused(fleet.connect(3, "postgres.research", "5432"), "not a member");
}

#[test]
fn only_a_reservation_beats_an_earlier_claim() {
    let (mut fleet, db, worker) = Fleet::new(member);
    fleet.add(3, "db-1", &worker);
    fleet.add(4, "db-1", &db);
    assert_eq!(fleet.connect(WORKER, "db-1", "ping"), Ok(id(3)));
    fleet.add(5, "vault", &worker);
    let reserved = fleet.invite("db", |invitation| invitation.names = "vault".parse().ok());
    fleet.add(6, "vault", &reserved);
    assert_eq!(fleet.connect(WORKER, "vault", "ping"), Ok(id(6)));
}

#[test]
fn members_without_tags_share_a_name_only_within_one_invitation() {
    let (mut fleet, ..) = Fleet::new(member);
    let [own, guest] = [(); 2].map(|()| fleet.invite("none", |it| it.tags.clear()));
    fleet.add(3, "builder", &own);
    fleet.add(4, "builder", &guest);
    assert_eq!(fleet.connect(WORKER, "builder", "ping"), Ok(id(3)));

    fleet.add(5, "builder", &own);
    assert_eq!(fleet.connect(WORKER, "builder", "ping"), Ok(id(5)));
}

#[test]
fn a_name_stays_with_its_role_when_its_holder_has_gone() {
    const GUEST: u8 = 3;
    let endings: [fn(&mut Fleet); 3] = [
        |fleet| drop(fleet.command(WORKER, FleetCommand::Leave(fleet.ledger.id())).unwrap()),
        |fleet| fleet.publish(Body::Removal { members: vec![id(WORKER)] }),
        |fleet| fleet.start(WORKER, "worker-2"),
    ];
    for end in endings {
        // The database has never met the first holder, and the relay has only its store.
        let (mut fleet, _, worker) = Fleet::new(member);
        fleet.set_policy(&POLICY.replace("tag:worker", "worker-1"));
        end(&mut fleet);
        fleet.world.run_for(secs(2));
        fleet.restart_relay();
        fleet.world.run_for(secs(30));

        let guest = fleet.invite("guest", |_| {});
        fleet.add(GUEST, "worker-1", &guest);
        assert_eq!(fleet.view(GUEST).name_holder, Some(id(WORKER)));
        assert_eq!(fleet.connect(GUEST, "postgres", "ping"), Ok(id(DB)));
        assert!(!fleet.authorizes(DB, GUEST, "5432"));
        assert!(fleet.connect(DB, "worker-1.research", "ping").is_err());

        fleet.add(4, "worker-1", &worker);
        fleet.open_stream(4);
    }
}

#[test]
fn only_insiders_hear_of_new_members() {
    const STRANGER: u8 = 4;
    let (mut fleet, db, _) = Fleet::new(relayed);
    fleet.start(STRANGER, "stranger");
    fleet.publish(Body::Removal { members: vec![id(WORKER)] });
    fleet.add(3, "merger", &db);
    fleet.world.run_for(secs(120));

    let lists_it =
        |entries: Vec<RosterEntry>| entries.iter().any(|it| it.membership.node_id() == id(3));
    assert!(lists_it(fleet.roster(ADMIN)) && lists_it(fleet.roster(DB)));
    assert!(!lists_it(fleet.roster(WORKER)));

    let has_record = |n| fleet.world.agent(n).gossiped(&id(3)).is_some();
    assert!(has_record(ADMIN) && !has_record(WORKER) && !has_record(STRANGER));
}

#[test]
fn the_roster_is_paged_and_omits_departed_members() {
    let (mut fleet, ..) = Fleet::new(member);
    let batch = fleet.invite("batch", |invitation| invitation.ephemeral = Some(true));
    (10..28).for_each(|n| fleet.add(n, &format!("batch-{n}"), &batch));
    let roster = fleet.roster(ADMIN);
    assert_eq!(roster.len(), 20);
    assert!(
        roster
            .iter()
            .all(|entry| entry.presence.online && entry.holds_name && entry.record.is_some())
    );
    fleet.world.kill(10);
    fleet.world.kill(DB);
    fleet.command(WORKER, FleetCommand::Leave(fleet.ledger.id())).unwrap();
    fleet.world.run_for(secs(11));
    let roster = fleet.roster(ADMIN);
    assert_eq!(roster.len(), 18);
    assert_eq!(roster.iter().filter(|entry| !entry.presence.online).count(), 1);
}

#[test]
fn a_rule_for_a_name_does_not_apply_to_an_impostor() {
    let (mut fleet, db, _) = Fleet::new(member);
    fleet.set_policy(&POLICY.replace("tag:worker", "worker-1"));
    fleet.add(3, "worker-1", &db);
    assert_eq!(fleet.connect(3, "postgres", "ping"), Ok(id(DB)));
    assert!(!fleet.authorizes(DB, 3, "5432"));
    fleet.open_stream(WORKER);
}

#[test]
fn a_replaced_member_stays_protected_by_rules_for_its_name() {
    let (mut fleet, db, _) = Fleet::new(member);
    fleet.set_policy(
        r#"{"default": "allow", "rule": [
        {"from": "*", "to": "postgres", "services": [22], "action": "deny"}]}"#,
    );
    fleet.open_stream(WORKER);
    fleet.add(3, "postgres", &db);
    assert_eq!(fleet.view(DB).name_holder, Some(id(3)));
    assert!(fleet.authorizes(DB, WORKER, "80") && !fleet.authorizes(DB, WORKER, "22"));
}

#[test]
fn a_first_ping_or_message_waits_for_the_relays_word_on_a_name() {
    const IMPOSTOR: u8 = 3;
    for caller in [WORKER, IMPOSTOR] {
        let (mut fleet, db, _) = Fleet::new(member);
        fleet.set_policy(&POLICY.replace(r#""from": "*""#, r#""from": "worker-1""#));
        fleet.add(IMPOSTOR, "worker-1", &db);
        // An honest daemon would not make a call that its own view denies.
        let link = fleet.world.stranger(caller, instance(0, 0, 0));
        let hello = fleet.world.heard(caller, link)[0].clone();
        let link = fleet.world.stranger(DB, fleet.world.nodes[&caller].settings.instance);
        let greeting = FleetHello { fleets: vec![], memberships: vec![], reply: true };
        let parcel = Envelope {
            id: homing_types::MessageId([1; 16]),
            created: fleet.world.clock(caller).wall,
            kind: MessageKind::Text,
            topic: None,
            body: b"hi".to_vec(),
        };
        let greeting = Message::Fleet(FleetMessage::FleetHello(greeting).encode());
        let mail = Message::Mail(wire::encode(&Mail::Deliver(vec![parcel])));
        for message in [hello, Message::Echo(1), mail, greeting] {
            fleet.world.inject(DB, link, message);
        }
        fleet.world.run_for(millis(100));
        let is_answered =
            fleet.world.heard(DB, link).into_iter().find_map(|message| match message {
                Message::EchoReply(reply) => Some(reply.refused.is_none()),
                _ => None,
            });
        assert_eq!(is_answered, Some(caller == WORKER));
        assert_eq!(fleet.world.agent(DB).inbox().count(), usize::from(caller == WORKER));
    }
}
