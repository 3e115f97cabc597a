//! Tests that the agent card is in the record, survives restarts and is served to trusted peers.

use std::assert_matches;

use homing_types::Scope;
use homing_types::record::CardRef;

use super::world::*;
use crate::io::*;

fn card(url: &str) -> Option<CardRef> {
    Some(CardRef { url: url.to_owned(), sha256: [7; 32] })
}

#[test]
fn the_next_record_names_the_card_and_so_do_those_of_later_runs() {
    let mut world = World::fleet(&[1]);
    let before = world.agent(1).own_record().unwrap().sequence;
    let set = Command::SetCard(card("/.well-known/agent-card.json"));
    assert_matches!(world.command(1, set.clone()), Ok(Answer::Done { changed: true }));
    assert_matches!(world.command(1, set), Ok(Answer::Done { changed: false }));
    world.run_for(secs(3));
    let record = world.agent(1).own_record().unwrap().clone();
    assert!(record.sequence > before);
    assert_eq!(record.card, card("/.well-known/agent-card.json"));
    world.kill(1);
    world.start(1, member(1, 2));
    assert_eq!(world.agent(1).own_record().unwrap().card, record.card);
    world.command(1, Command::SetCard(None)).unwrap();
    world.run_for(secs(3));
    assert_eq!(world.agent(1).own_record().unwrap().card, None);
}

#[test]
fn a_url_that_no_record_takes_changes_nothing() {
    let mut world = World::fleet(&[1]);
    for url in ["x".repeat(257), "https://a.example.com/\n".to_owned()] {
        let refused = world.command(1, Command::SetCard(card(&url)));
        assert_matches!(refused, Err(Failure::Invalid(_)));
    }
    assert_eq!(world.agent(1).own_card(), None);
}

#[test]
fn a_trusted_peer_may_have_the_card_whatever_it_is_trusted_for() {
    let mut world = World::fleet(&[1, 2]);
    world.shake_hands(1, 2);
    let narrow = Command::Approve {
        peer: PeerRef::NodeId(id(2)),
        services: Some(vec!["mcp".parse().unwrap()]),
        lifetime: None,
    };
    world.command(1, narrow).unwrap();
    world.run_for(secs(3));
    let connect = |service: &str| Command::Connect {
        peer: PeerRef::NodeId(id(1)),
        service: service.parse().unwrap(),
        timeout: secs(5),
    };
    let ssh = world.command(2, connect("ssh"));
    assert_matches!(ssh, Err(Failure::ScopeDenied { scope: Scope::Only(_), .. }));
    assert_matches!(world.command(2, connect("card")), Ok(Answer::Connected { .. }));
    let stranger =
        Command::Authorize { endpoint: instance(5, 1, 1), service: "card".parse().unwrap() };
    assert!(world.command(1, stranger).is_err());
}

#[test]
fn an_agent_without_its_store_learns_what_its_last_record_offered_for_good() {
    let mut world = World::fleet(&[1]);
    let (lasting, held) = (vec!["web".parse().unwrap()], vec!["job".parse().unwrap()]);
    let protocols = Default::default();
    world
        .command(1, Command::DescribeServices { lasting: lasting.clone(), held, protocols })
        .unwrap();
    world.command(1, Command::SetCard(card("/card"))).unwrap();
    world.run_for(secs(3));
    world.kill(1);
    world.disks.remove(&1);
    world.start(1, member(1, 2));
    world.run_for(secs(3));
    let last = world.agent(1).predecessor_record().unwrap();
    assert_eq!((last.services.len(), last.lasting_services()), (2, &lasting[..]));
    assert_eq!(last.card, card("/card"));

    world.kill(1);
    world.start(1, member(1, 3));
    world.run_for(secs(3));
    assert!(world.agent(1).predecessor_record().is_none(), "that run used this store");
}
