//! What an ordinary member pays while it is idle, and what still works without gossip.

use super::*;
use crate::audit::Fact;

type Configure = fn(u8, u64) -> Settings;

fn behind_relay(n: u8, run: u64) -> Settings {
    Settings { dht: Some(DhtSettings::default()), ..relayed(n, run) }
}

/// Configures a member that publishes its addresses, and has the relay's node as a peer.
fn on_lan(n: u8, run: u64) -> Settings {
    let peers = vec![PeerHint::At { peer: None, direct: vec![addr(9)] }];
    Settings { peers, relays: Vec::new(), main: instance(n, run, 1), ..behind_relay(n, run) }
}

const BOTH: [Configure; 2] = [behind_relay, on_lan];

impl Fleet {
    /// Starts three members and a relay that serves the DHT, and lets them come to rest.
    fn idle(settings: Configure) -> (Self, Token) {
        let mut fleet = Self::empty(settings);
        fleet.start_public_node(9, 2);
        let (db, worker) = (fleet.invite("db", |_| {}), fleet.invite("worker", |_| {}));
        fleet.add(DB, "postgres", &db);
        fleet.add(WORKER, "worker-1", &worker);
        fleet.add(3, "worker-3", &worker);
        fleet.world.run_for(secs(200));
        fleet.world.log.clear();
        (fleet, worker)
    }

    /// Starts a new instance of a relay's node, which peers with the first relay.
    fn start_public_node(&mut self, n: u8, run: u64) {
        self.world.kill(n);
        let settings = Settings { public: true, main: instance(n, run, 1), ..behind_relay(n, run) };
        self.world.start(n, settings);
        self.world.run_for(secs(15));
    }

    fn outputs(&self, n: u8, is_counted: fn(&Output) -> bool) -> usize {
        self.world.log.iter().filter(|(who, output)| *who == n && is_counted(output)).count()
    }

    /// Counts the messages that an agent has received, except the answers to its probes.
    fn received(&self, n: u8) -> u64 {
        let kinds = self.world.agent(n).counters().messages_in.iter();
        kinds.filter(|(kind, _)| **kind != "pong").map(|(_, count)| count).sum()
    }

    fn dht(&self, n: u8) -> DhtView {
        self.world.agent(n).dht_view(self.world.clock(n)).unwrap()
    }

    fn audited_admissions(&self, n: u8) -> Vec<String> {
        let subjects = self.world.log.iter().filter_map(|(who, output)| {
            let Output::Audit { fact, .. } = output else { return None };
            let Fact::Fleet(fact) = &**fact else { return None };
            (*who == n && fact.event == "admitted").then(|| fact.subject.clone())
        });
        subjects.collect()
    }
}

fn is_work(output: &Output) -> bool {
    matches!(output, Output::Persist(_) | Output::Audit { .. } | Output::Dial { .. })
}

#[test]
fn an_idle_member_starts_two_exchanges_a_minute() {
    for settings in BOTH {
        let (mut fleet, _) = Fleet::idle(settings);
        let received = fleet.received(DB);
        fleet.world.run_for(secs(600));
        let sent = fleet.outputs(DB, |output| matches!(output, Output::Send { .. }));
        assert!((10..=22).contains(&sent), "{sent}");
        assert_eq!((fleet.received(DB), fleet.outputs(DB, is_work)), (received, 0));
        assert_eq!(fleet.world.agent(9).gossip_view().unwrap().peers, 1, "the administrator");
    }
}

#[test]
fn a_join_or_a_move_costs_other_members_nothing() {
    for settings in BOTH {
        let (mut fleet, worker) = Fleet::idle(settings);
        let received = fleet.received(DB);
        fleet.add(4, "worker-4", &worker);
        fleet.start(WORKER, "worker-1");
        fleet.world.run_for(secs(30));
        assert_eq!((fleet.received(DB), fleet.outputs(DB, is_work)), (received, 0));
        for (n, member) in [(9, 4), (9, WORKER), (ADMIN, 4), (ADMIN, WORKER)] {
            let record = fleet.world.agent(member).own_record();
            assert_eq!(fleet.world.agent(n).gossiped(&id(member)), record);
        }
        assert_eq!(fleet.connect(DB, "worker-1", "ping"), Ok(id(WORKER)));
    }
}

#[test]
fn a_leaf_hears_that_a_contact_has_moved_to_another_relay() {
    let (mut fleet, _) = Fleet::idle(behind_relay);
    fleet.start_public_node(7, 1);
    fleet.open_stream(WORKER);
    fleet.world.run_for(secs(60));
    fleet.settings = |n, run| Settings { relays: vec![relay(7)], ..behind_relay(n, run) };
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(2));
    let known = fleet.world.view(WORKER, DB).unwrap().record.unwrap();
    assert_eq!(known.instance, fleet.world.nodes[&DB].settings.instance);
}

#[test]
fn a_member_audits_an_admission_when_it_first_works_with_that_member() {
    let (mut fleet, _) = Fleet::idle(behind_relay);
    assert_eq!(fleet.roster(WORKER).len(), 3);
    assert!(fleet.audited_admissions(WORKER).is_empty());
    fleet.open_stream(WORKER);
    assert_eq!(fleet.audited_admissions(WORKER), [id(DB).to_string()]);
    assert_eq!(fleet.audited_admissions(DB), [id(WORKER).to_string()]);
}

#[test]
fn the_only_server_gets_its_values_back_after_a_restart() {
    for settings in BOTH {
        let (mut fleet, _) = Fleet::idle(settings);
        let values = fleet.dht(9).values;
        assert!(values >= 6 && !fleet.dht(DB).serving, "{values}");
        fleet.start_public_node(9, 3);
        assert_eq!(fleet.dht(9).values, values);
    }
}

#[test]
fn members_neither_serve_nor_gossip_however_long_an_outage_is() {
    for settings in BOTH {
        let (mut fleet, _) = Fleet::idle(settings);
        fleet.world.kill(9);
        fleet.world.run_for(secs(1_000));
        let gossip_peers = fleet.world.agent(3).gossip_view().unwrap().peers;
        assert_eq!((fleet.dht(3).serving, gossip_peers), (false, 0));
    }
}

#[test]
fn an_ephemeral_members_record_lasts_while_it_runs_and_minutes_longer() {
    let (mut fleet, _) = Fleet::idle(behind_relay);
    let kept = |f: &Fleet| (f.world.agent(9).gossip_view().unwrap().entries, f.dht(9).values);
    let before = kept(&fleet);
    let batch = fleet.invite("batch", |invitation| invitation.ephemeral = Some(true));
    fleet.add(4, "batch-4", &batch);
    fleet.world.run_for(secs(30 * 60));
    assert!(fleet.world.agent(9).gossiped(&id(4)).is_some());
    fleet.world.kill(4);
    fleet.world.run_for(secs(35 * 60));
    assert_eq!(kept(&fleet), before);
}
