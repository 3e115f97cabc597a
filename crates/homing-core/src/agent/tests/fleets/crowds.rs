//! Many members at once, and many that come and go.

use std::assert_matches;

use super::*;
use crate::fleets::limits::{CONTACTS_MAX, FIND_TIMEOUT, FINDS_RUNNING_MAX, TWINS_GONE_MAX};
use crate::fleets::wire::{Exchange, FleetHello, FleetMessage, Summary};
use crate::limits::{BUSY_MAX, RELAY_CROWD_MIN};
use crate::message::{ByeReason, Message};
use crate::work;

const RELAY: u8 = 9;
const JOB: u8 = 3;

impl Fleet {
    /// Starts the database and a worker, and returns a token for ephemeral workers.
    fn for_jobs() -> (Self, Token) {
        let (mut fleet, ..) = Self::new(|n, run| Settings {
            dht: Some(DhtSettings::default()),
            port_prediction: true,
            ..relayed(n, run)
        });
        let token = fleet.invite("worker", |invitation| invitation.ephemeral = Some(true));
        fleet.world.kill(ADMIN);
        fleet.world.run_for(secs(5));
        (fleet, token)
    }

    /// Has a new member link to the relay and call the database, without time passing. Returns its
    /// links, which stay silent from then on.
    fn visit(&mut self, number: u64, name: &str, token: &Token) -> [(u8, LinkId); 2] {
        let mut host = World::new();
        host.now = self.world.now;
        host.keys.insert(JOB, IdentityKey::from_seed(instance(JOB, number, 7).0));
        host.start(JOB, Settings { name: name.parse().ok(), ..settings(JOB, number) });
        let join = FleetCommand::Join {
            token: Box::new(token.clone()),
            ephemeral: true,
            default_name: None,
        };
        host.command(JOB, Command::Fleet(join)).unwrap();
        let link = host.stranger(JOB, instance(0, 0, 0));
        let Message::Hello(mut hello) = host.heard(JOB, link)[0].clone() else { panic!() };
        hello.leaf = Some(true);
        let membership = host.agent(JOB).fleets(host.clock(JOB)).remove(0).membership.unwrap();
        let summary = Summary {
            fleet: self.ledger.id(),
            name: self.ledger.name().clone(),
            digest: self.ledger.digest(),
            administers: None,
            looks_after: None,
            key_proof: None,
        };
        let introduction = FleetMessage::FleetHello(FleetHello {
            fleets: vec![summary],
            memberships: vec![membership.bytes().to_vec().into()],
            reply: true,
        });
        let endpoint = instance(JOB, number, 1);
        self.world.log.clear();
        self.world.disks.clear();
        let links = [RELAY, DB].map(|n| {
            let link = self.world.stranger(n, endpoint);
            self.world.inject(n, link, Message::Hello(hello.clone()));
            self.world.inject(n, link, Message::Fleet(introduction.encode()));
            (n, link)
        });
        assert!(self.count(DB, |output| matches!(output, Output::Admit { .. })) > 0, "{number}");
        let service = "5432".parse().unwrap();
        self.world.command(DB, Command::Authorize { endpoint, service }).unwrap();
        links
    }

    fn cut(&mut self, (n, link): (u8, LinkId)) {
        self.world.input(n, Input::LinkDown { link, reason: "killed".into() });
    }

    /// Adds callers. As many stay linked as the limits comfortably allow.
    fn gather(&mut self, count: u64, token: &Token) {
        for number in 0..count {
            let [to_relay, to_database] = self.visit(number, &format!("job-{number}"), token);
            if number >= 2_500 {
                self.cut(to_database);
            }
            if number >= 8_000 {
                self.cut(to_relay);
            }
        }
    }

    fn count(&self, n: u8, is_counted: fn(&Output) -> bool) -> usize {
        self.world.log.iter().filter(|(who, output)| *who == n && is_counted(output)).count()
    }

    fn dials(&self, n: u8) -> usize {
        self.count(n, |output| matches!(output, Output::Dial { .. }))
    }

    fn subscribe(&mut self, n: u8) {
        let listen = MessageCommand::Listen(vec!["news".parse().unwrap()]);
        self.world.command(n, Command::Messages(listen)).unwrap();
        self.world.run_for(secs(15));
    }

    fn begin_resolving(&mut self, n: u8, name: &str) -> u64 {
        self.world.begin(n, Command::Resolve { peer: name.parse().unwrap(), timeout: secs(20) })
    }
}

pub(super) fn is_find(output: &Output) -> bool {
    let Output::Send { message: Message::Fleet(bytes), .. } = output else { return false };
    matches!(FleetMessage::decode(bytes), Ok(FleetMessage::About(_, Exchange::Find(..))))
}

/// Counts what a first call, a second one and a short-lived caller cost all agents together.
fn work_among(peers: u64) -> [u64; 3] {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.gather(peers, &token);
    fleet.world.run_for(millis(20));
    let first = work::measure(|| fleet.open_stream(WORKER));
    fleet.world.run_for(millis(50));
    let second = work::measure(|| fleet.open_stream(WORKER));
    // Now and then a full table frees a sixteenth of itself.
    let visits = (peers..peers + 3).map(|number| {
        work::measure(|| {
            for link in fleet.visit(number, &format!("job-{number}"), &token) {
                fleet.cut(link);
            }
        })
    });
    [first, second, visits.min().unwrap()]
}

fn assert_work_is_flat(peers: u64, extra_percent: u64) {
    let few = work_among(10);
    let many = work_among(peers);
    for (few, many) in few.into_iter().zip(many) {
        assert!(
            few > 0 && many <= few + few * extra_percent / 100,
            "{few} visits among 10, {many} among {peers}"
        );
    }
}

#[test]
fn a_call_costs_the_same_among_eighty_peers_as_among_ten() {
    assert_work_is_flat(80, 10);
}

#[test]
fn thousands_of_peers_do_not_make_a_call_dearer() {
    // The tables are full, so each new caller also evicts an old one.
    assert_work_is_flat(10_000, 50);
}

#[test]
fn thousands_of_callers_that_have_gone_do_not_push_out_one_that_stays() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.open_stream(WORKER);
    for number in 0..CONTACTS_MAX as u64 + 1_100 {
        for link in fleet.visit(number, &format!("job-{number}"), &token) {
            fleet.cut(link);
        }
        assert!(!fleet.has_severed(DB, WORKER));
    }
    assert_eq!(fleet.world.agent(DB).state.fleets.contacts().count(), CONTACTS_MAX);
    assert!(fleet.world.view(DB, WORKER).unwrap().record.is_some());
}

#[test]
fn a_killed_job_is_not_dialled_or_asked_about_and_is_soon_forgotten() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.add(JOB, "job", &token);
    fleet.world.log.clear();
    fleet.open_stream(JOB);
    assert_eq!(fleet.count(DB, |it| matches!(it, Output::PermitsChanged { peer: None })), 0);
    fleet.command(DB, in_use(&[id(JOB)])).unwrap();
    fleet.world.run_for(secs(3));
    fleet.world.dark.insert(JOB);
    fleet.world.log.clear();
    fleet.world.run_for(secs(30));
    let is_search = |output: &Output| match output {
        Output::Send { message, .. } => {
            matches!(message, Message::Ask(_) | Message::Watch(_) | Message::Fleet(_))
        }
        other => matches!(other, Output::Dial { .. }),
    };
    assert_eq!(fleet.count(DB, is_search), 0);
    assert!(!fleet.has_severed(DB, JOB), "a stream can outlast an outage");
    fleet.command(DB, in_use(&[])).unwrap();
    fleet.world.run_for(secs(85));
    assert!(fleet.world.view(DB, JOB).is_none());
}

#[test]
fn a_job_that_was_forgotten_can_call_again() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.add(JOB, "job", &token);
    fleet.open_stream(JOB);
    fleet.world.run_for(secs(180));
    assert!(fleet.has_severed(DB, JOB));
    fleet.open_stream(JOB);
}

#[test]
fn a_relay_remembers_few_of_the_jobs_that_had_one_name() {
    let (mut fleet, token) = Fleet::for_jobs();
    for number in 0..30 {
        for link in fleet.visit(number, "job", &token) {
            fleet.cut(link);
        }
    }
    let known = fleet.world.agent(RELAY).state.fleets.machine.membership_count();
    // The others are the newest job, the holder before it, the database and the worker.
    assert_eq!(known, TWINS_GONE_MAX + 4);
}

#[test]
fn a_burst_of_lookups_is_merged_and_queued_and_outlasts_their_loss() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.gather(100, &token);
    fleet.world.block(WORKER, RELAY);
    let names = (0..300).map(|number| format!("job-{}.research", number % 100));
    let requests: Vec<_> = names.map(|name| fleet.begin_resolving(WORKER, &name)).collect();
    assert_eq!(fleet.count(WORKER, is_find), FINDS_RUNNING_MAX);
    fleet.world.stuck.clear();
    fleet.world.run_for(secs(4));
    assert!(requests.iter().all(|request| fleet.world.replies[request].is_ok()));
    assert_eq!(fleet.count(WORKER, is_find), FINDS_RUNNING_MAX + 100);
}

#[test]
fn a_late_answer_settles_a_name_as_a_timely_one_does() {
    let (mut fleet, _) = Fleet::for_jobs();
    fleet.connect(WORKER, "postgres.research", "5432").unwrap();
    // Watches end when ledgers are compared.
    let is_settled = |fleet: &Fleet| {
        let key = crate::message::LookupKey::Name("postgres".parse().unwrap());
        let machine = &fleet.world.agent(WORKER).state.fleets.machine;
        machine.is_settled(fleet.world.clock(WORKER), None, &key)
    };
    for _ in 0..60 {
        if is_settled(&fleet) {
            fleet.world.run_for(secs(60));
        }
    }
    assert!(!is_settled(&fleet));
    fleet.world.lag = FIND_TIMEOUT * 2 / 3;
    fleet.begin_resolving(WORKER, "postgres.research");
    fleet.world.run_for(2 * FIND_TIMEOUT);
    assert!(is_settled(&fleet));
}

#[test]
fn a_member_is_unknown_only_once_the_relay_has_said_so() {
    let (mut fleet, token) = Fleet::for_jobs();
    let unknown = fleet.connect(WORKER, "nobody.research", "5432");
    assert_matches!(unknown, Err(Failure::NotFound { .. }));
    fleet.world.dark.insert(JOB);
    fleet.start(JOB, "job");
    fleet.join(JOB, &token).unwrap();
    let patient = fleet.begin_resolving(JOB, "postgres.research");
    for _ in 0..4 {
        let early = fleet.connect(JOB, "postgres.research", "5432");
        assert_matches!(early, Err(Failure::Busy { .. }));
    }
    fleet.world.dark.clear();
    fleet.world.command(JOB, Command::NetworkChanged).unwrap();
    fleet.world.run_for(secs(1));
    assert!(fleet.world.replies[&patient].is_ok());
}

#[test]
fn a_relay_vouches_for_a_member_until_it_fails_a_check() {
    let (mut fleet, _) = Fleet::for_jobs();
    let is_vouched_for =
        |fleet: &Fleet| fleet.world.agent(WORKER).state.fleets.machine.is_vouched_for(id(DB));
    fleet.world.dark.insert(DB);
    let request = fleet.world.begin(WORKER, ping(DB));
    fleet.world.run_for(millis(200));
    assert!(is_vouched_for(&fleet));
    fleet.world.run_for(millis(1_750));
    assert!(!is_vouched_for(&fleet));
    assert_matches!(fleet.world.replies[&request], Err(Failure::Offline { .. }));
}

#[test]
fn a_large_relay_reports_a_silent_member_long_before_it_closes_its_link() {
    for (others, links) in [(10, 0), (RELAY_CROWD_MIN as u64, 1)] {
        let (mut fleet, token) = Fleet::for_jobs();
        fleet.gather(others, &token);
        fleet.world.nodes.remove(&DB);
        let request = fleet.world.begin(WORKER, ping(DB));
        fleet.world.run_for(secs(2));
        assert!(fleet.world.replies[&request].is_err());
        fleet.world.run_for(secs(2));
        let worker = &fleet.world.agent(WORKER).state.fleets.machine;
        assert!(worker.is_reported_stopped(id(DB)), "among {others}");
        fleet.world.run_for(secs(10));
        assert_eq!(fleet.world.links(RELAY, DB), links, "among {others}");
        fleet.world.run_for(BUSY_MAX);
        assert_eq!(fleet.world.links(RELAY, DB), 0, "among {others}");
    }
}

#[test]
fn an_old_doubt_ends_with_the_first_message() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.gather(RELAY_CROWD_MIN as u64, &token);
    let is_stopped =
        |fleet: &Fleet| fleet.world.agent(WORKER).state.fleets.machine.is_reported_stopped(id(DB));
    fleet.world.dark.insert(DB);
    let sleeper = fleet.world.nodes.remove(&DB).unwrap();
    fleet.world.begin(WORKER, ping(DB));
    fleet.world.run_for(millis(9_300));
    assert!(is_stopped(&fleet));
    fleet.world.nodes.insert(DB, sleeper);
    fleet.world.dark.clear();
    fleet.world.begin(DB, ping(RELAY));
    fleet.world.run_for(millis(80));
    assert!(!is_stopped(&fleet));
}

#[test]
fn a_hub_that_wakes_up_late_spreads_its_probes_over_its_pace() {
    for (callers, busiest_percent) in [(10, 100..=150), (200, 1..=10)] {
        let (mut fleet, token) = Fleet::for_jobs();
        fleet.gather(callers, &token);
        fleet.world.run_for(millis(100));
        fleet.world.now = fleet.world.now.after(secs(5));
        let is_probe = |it: &Output| matches!(it, Output::Send { message: Message::Ping(_), .. });
        let probes: Vec<u64> = (0..40)
            .map(|_| {
                fleet.world.log.clear();
                fleet.world.run_for(millis(100));
                fleet.count(DB, is_probe) as u64
            })
            .collect();
        let busiest = probes.iter().max().unwrap() * 100 / callers;
        assert!(busiest_percent.contains(&busiest), "{probes:?}");
        assert!(probes.iter().sum::<u64>() >= callers, "{probes:?}");
    }
}

#[test]
fn a_subscriber_stops_dialling_a_job_that_has_gone_until_it_is_back() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.add(JOB, "job", &token);
    fleet.subscribe(DB);
    assert_eq!(fleet.world.links(DB, JOB), 1);
    fleet.world.dark.insert(JOB);
    fleet.world.run_for(secs(120));
    fleet.world.log.clear();
    fleet.world.run_for(secs(60));
    assert_eq!(fleet.dials(DB), 0);
    fleet.world.dark.clear();
    fleet.world.run_for(secs(120));
    assert_eq!(fleet.world.links(DB, JOB), 1);
}

#[test]
fn a_publisher_forgets_a_listener_that_has_gone() {
    let (mut fleet, token) = Fleet::for_jobs();
    let listeners = |fleet: &Fleet| fleet.world.agent(DB).state.mail.machine.subscribers().len();
    fleet.add(JOB, "job", &token);
    fleet.subscribe(JOB);
    assert_eq!(listeners(&fleet), 1);
    fleet.world.kill(JOB);
    fleet.world.run_for(secs(120));
    assert_eq!(listeners(&fleet), 0);
}

#[test]
fn a_caller_is_redialled_only_after_an_outage_on_this_side() {
    let (mut fleet, _) = Fleet::for_jobs();
    fleet.open_stream(WORKER);
    fleet.command(DB, in_use(&[id(WORKER)])).unwrap();
    fleet.world.run_for(secs(3));
    fleet.world.kill(WORKER);
    fleet.world.log.clear();
    fleet.world.run_for(secs(8));
    assert_eq!(fleet.dials(DB), 0);
    fleet.world.command(DB, Command::NetworkChanged).unwrap();
    assert!(fleet.dials(DB) > 0);
}

#[test]
fn a_job_that_calls_before_it_has_the_whole_ledger_needs_no_front_link() {
    let (mut fleet, token) = Fleet::for_jobs();
    fleet.world.dark.insert(JOB);
    fleet.start(JOB, "job");
    fleet.join(JOB, &token).unwrap();
    // Its record has the membership by then.
    fleet.world.run_for(millis(1_200));
    fleet.world.dark.clear();
    let before = fleet.world.agent(DB).counters().links_proven;
    fleet.world.command(JOB, Command::NetworkChanged).unwrap();
    fleet.open_stream(JOB);
    fleet.world.run_for(millis(100));
    assert_eq!(fleet.world.agent(DB).counters().links_proven, before + 1);
}

/// Lets the worker call a hub with a crowd, which closes the link and is killed.
fn after_hub_has_said(reason: ByeReason) -> Fleet {
    let (mut fleet, _) = Fleet::for_jobs();
    fleet.connect(WORKER, "postgres.research", "5432").unwrap();
    fleet.world.run_for(secs(4));
    let link = fleet.world.view(WORKER, DB).unwrap().links[0].link;
    fleet.world.inject(WORKER, link, Message::Pace(5_000));
    fleet.world.log.clear();
    fleet.world.inject(WORKER, link, Message::Bye(reason));
    fleet.world.kill(DB);
    fleet
}

#[test]
fn a_hub_that_has_stopped_is_left_alone_until_it_is_back_or_overdue() {
    for is_back in [true, false] {
        let mut fleet = after_hub_has_said(ByeReason::Stopping);
        let early = fleet.connect(WORKER, "postgres.research", "5432");
        assert_matches!(early, Err(Failure::Busy { .. }));
        let asks_relay = |output: &Output| {
            matches!(
                output,
                Output::Send { message: Message::Fleet(_) | Message::Introduction(_), .. }
            )
        };
        assert_eq!(fleet.dials(WORKER) + fleet.count(WORKER, asks_relay), 0);
        if is_back {
            fleet.start(DB, "postgres");
            fleet.connect(WORKER, "postgres.research", "5432").unwrap();
        } else {
            fleet.world.run_for(crate::limits::SUCCESSOR_WAIT);
            let late = fleet.connect(WORKER, "postgres.research", "5432");
            assert_matches!(late, Err(Failure::Offline { .. }));
        }
    }
}

#[test]
fn a_hub_that_has_stopped_unseen_is_not_dialled_again_in_a_congestion() {
    for is_congested in [true, false] {
        let mut fleet = after_hub_has_said(ByeReason::Idle);
        fleet.world.run_for(secs(5));
        let behind: &[u8] = if is_congested { &[WORKER] } else { &[] };
        // The first call finds out what the relay knows.
        fleet.world.begin(WORKER, ping(DB));
        fleet.world.run_behind(behind, 2);
        fleet.world.log.clear();
        let request = fleet.world.begin(WORKER, ping(DB));
        fleet.world.run_behind(behind, 5);
        assert_eq!(fleet.dials(WORKER) == 0, is_congested);
        assert!(fleet.world.replies[&request].is_err());
        fleet.start(DB, "postgres");
        fleet.world.run_behind(behind, 2);
        fleet.connect(WORKER, "postgres.research", "5432").unwrap();
    }
}
