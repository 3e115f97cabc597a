//! Tests that a stolen working key is out for good once its owner has replaced it.

use homing_core::io::{Answer, Command, DhtRole, DhtSettings, GossipSettings};
use homing_sim::{AgentIx, Canary, Mesh, NatKind, RunIx};
use homing_types::{RootKey, Seq};

use crate::{Expectations, friends, secs};

fn protect(world: &mut Mesh, agent: AgentIx) -> RootKey {
    let root = RootKey::of(&world.identities[agent.0].key).expect("an unprotected key");
    replace_key(world, agent, &root, false);
    world.run_for(secs(3));
    root
}

fn replace_key(world: &mut Mesh, agent: AgentIx, root: &RootKey, stolen: bool) {
    world.issue_key(agent, root, stolen);
    world.kill(agent);
    let run = world.start(agent);
    let everyone = world.identities.iter().map(|identity| identity.node_id).collect();
    world.command(run, Command::ConfirmStatements(everyone));
}

fn has_accepted(world: &Mesh, agent: AgentIx, thief: RunIx) -> bool {
    world
        .streams
        .iter()
        .any(|stream| stream.accepted && stream.runs == [thief, world.run_of(agent)])
}

/// Runs a DHT of 20 servers, in which the thief holds two next to the victim. Of the
/// victim's 8 peers, half are away when the key is replaced.
fn theft(seed: u64, gossip: Option<GossipSettings>) {
    let mut world = Mesh::new(seed);
    let dht = |role| {
        Some(DhtSettings {
            k: 5,
            alpha: 3,
            republish: secs(3_600),
            expiry: secs(86_400),
            role,
            mode: Default::default(),
        })
    };
    (world.options.gossip, world.options.dht) = (gossip, dht(DhtRole::Server));
    let relays = [world.add_relay()];
    let others: Vec<_> = (0..17).map(|_| world.agent(NatKind::PortRestricted, &relays)).collect();
    let host = world.add_host(NatKind::PortRestricted);
    let victim = world.add_agent(host, &relays);
    let accomplices = (0..2).map(|_| world.add_neighbour(victim)).collect();
    // A server's old instance would be dialled on a referral, and only then refused.
    world.options.dht = dht(DhtRole::Client);
    world.start(victim);
    world.run_for(secs(3));
    let (peers, strangers) = others.split_at(8);
    let (present, absent) = peers.split_at(4);
    for peer in peers {
        world.establish_trust(*peer, victim);
    }
    world.run_for(secs(3));
    let root = protect(&mut world, victim);

    let thief = world.steal(victim, accomplices);
    world.run_for(secs(3));
    world.holds();
    for peer in peers {
        let home = &world.homes[&world.runs[world.run_of(*peer).0].home()];
        assert_eq!(home.records[&world.id(victim)].sequence, Seq(u64::MAX));
        assert!(has_accepted(&world, *peer, thief));
    }
    for peer in absent {
        world.kill(*peer);
    }

    let start = world.now();
    replace_key(&mut world, victim, &root, true);
    assert!(world.run_until(secs(5), |w| present.iter().all(|p| w.is_informed(w.run_of(*p)))));
    println!("connected peers were informed after {:?}", world.now().since(start));
    world.options.dht = dht(DhtRole::Server);
    for peer in absent {
        world.start(*peer);
    }
    let (peer, timeout) = (world.peer(victim), secs(4));
    let pings = peers.iter().map(|from| (from, Command::Ping { peer: peer.clone(), timeout }));
    let lookups =
        strangers.iter().map(|from| (from, Command::Resolve { peer: peer.clone(), timeout }));
    world.run_for(secs(2));
    let asked: Vec<_> = pings
        .chain(lookups)
        .map(|(from, command)| (world.run_of(*from), world.command(world.run_of(*from), command)))
        .collect();
    world.run_for(secs(2));
    world.holds();
    for (run, request) in asked {
        match &world.runs[run.0].answered[&request].answer {
            Ok(Answer::Pinged { .. }) => assert!(world.is_informed(run)),
            // Without gossip, a stranger keeps a cached record until it dials.
            Ok(Answer::Resolved(_)) => assert!(world.is_informed(run) || gossip.is_none()),
            other => panic!("{run:?}: {other:?}"),
        }
    }
    // Peers that lose the owner search the DHT, where the thief's servers answer.
    world.stop(victim);
    world.run_for(secs(1));
    assert!(world.ping(peers[0], victim).is_err());
    world.holds();
    assert!(!absent.iter().any(|peer| has_accepted(&world, *peer, thief)));
    assert!(world.runs[thief.0].core().is_some_and(|core| core.superseded_by().is_none()));
}

#[test]
fn nobody_who_has_seen_the_new_certificate_follows_the_thief() {
    theft(1, Some(GossipSettings::default()));
}

#[test]
fn the_thief_is_refused_without_gossip_too() {
    theft(2, None);
}

#[test]
fn a_store_that_forgets_certificates_and_a_shell_that_keeps_streams_are_found() {
    for canary in [None, Some(Canary::ForgetCertificates), Some(Canary::KeepStreamsAfterRevoke)] {
        let mut two = friends(3, NatKind::Public, NatKind::Public, 1);
        let world = &mut two.world;
        let root = protect(world, two.a);
        world.steal(two.a, Vec::new());
        world.run_for(secs(3));
        world.options.canary = canary;
        replace_key(world, two.a, &root, true);
        world.run_for(secs(3));
        world.kill(two.a);
        world.restart(two.b, secs(1));
        world.kill_relay(two.relays[0], Some(secs(1)));
        world.run_for(secs(40));
        let found = world.findings().first().map(|finding| finding.what.contains("stolen key"));
        assert_eq!(found, canary.map(|_| true), "{canary:?}: {:?}", world.findings());
    }
}
