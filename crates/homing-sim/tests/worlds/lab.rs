//! The trials, runs and tables behind `homing lab`.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use homing_sim::lab::fleet::{NatMix, Region, Route};
use homing_sim::lab::run::{Job, Run, RunOptions};
use homing_sim::lab::table::{Mean, cells, rows};
use homing_sim::lab::trial::{Stop, play};
use homing_sim::lab::{Fleet, Lifetimes, Model, Span, Strategy, Weights};

fn small() -> Fleet {
    Fleet {
        agents: 80,
        duration: Span::seconds(240.0),
        warmup: Span::seconds(120.0),
        sessions: Some(Lifetimes {
            model: Model::Weibull,
            median: Some(Span::seconds(900.0)),
            ..Lifetimes::default()
        }),
        ..Fleet::default()
    }
}

fn played(mut fleet: Fleet, seed: u64) -> homing_sim::lab::Figures {
    println!("seed {seed}");
    let log = fleet.check().expect("a sound fleet");
    play(&fleet, log.as_ref(), seed, &Stop::default()).expect("not stopped").figures
}

#[test]
fn a_seed_determines_the_results() {
    for strategy in [Strategy::Kademlia, Strategy::Cluster, Strategy::Chord] {
        let fleet = Fleet { strategy, ..small() };
        let (first, again, other) =
            (played(fleet.clone(), 7), played(fleet.clone(), 7), played(fleet, 8));
        assert_eq!(first, again);
        assert_ne!(first.trace, other.trace);
        assert!(first.success > 0.98 && first.joins > 0, "{strategy}: {first:?}");
    }
}

#[test]
fn regions_nats_and_loss_add_latency_but_lose_no_records() {
    let region = |name: &str, share| Region { name: name.into(), share, rtt: Span::seconds(0.1) };
    let far = Fleet {
        regions: vec![region("eu", 1.0), region("us", 2.0)],
        routes: vec![Route { from: "us".into(), to: "eu".into(), rtt: Span::seconds(0.2) }],
        nat: NatMix { public: 0.5, mapped: 0.3, symmetric: 0.2 },
        loss: 0.02,
        ..small()
    };
    let near = Fleet { rtt: Span::seconds(0.01), plane: false, ..small() };
    let (far, near) = (played(far, 3), played(near, 3));
    assert!(far.success > 0.97 && far.records_lost == 0, "{far:?}");
    assert!(far.latency_p95_ms > 2.0 * near.latency_p95_ms, "{far:?} {near:?}");
}

#[test]
fn an_event_log_controls_membership() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fleet.jsonl");
    let mut lines = String::new();
    for agent in 0..30 {
        lines += &format!("{{\"at\":{agent},\"event\":\"join\",\"agent\":\"a{agent}\"}}\n");
    }
    for agent in 0..10 {
        let at = 200 + 10 * agent;
        lines += &format!("{{\"at\":{at},\"event\":\"leave\",\"agent\":\"a{agent}\"}}\n");
    }
    lines += "{\"at\":400,\"event\":\"join\",\"agent\":\"a3\"}\n";
    std::fs::write(&path, lines).unwrap();
    let fleet = Fleet { events: Some(path), sessions: None, reclaim: 0.0, ..small() };
    let figures = played(Fleet { duration: Span::seconds(3_600.0), ..fleet }, 5);
    assert_eq!((figures.joins, figures.leaves, figures.agents), (31, 10, 21), "{figures:?}");
    assert!(figures.success > 0.95, "{figures:?}");
}

#[test]
fn a_log_is_replayed_in_full_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let fleet = |last: f64, duration: &str| {
        let line =
            |at: f64, agent| format!("{{\"at\":{at},\"event\":\"join\",\"agent\":\"{agent}\"}}\n");
        let log = [(0.0, "a"), (1.0, "b"), (last, "c")].map(|(at, agent)| line(at, agent)).concat();
        std::fs::write(dir.path().join("fleet.jsonl"), log).unwrap();
        let scenario = dir.path().join("fleet.toml");
        std::fs::write(&scenario, format!("events = \"fleet.jsonl\"\n{duration}")).unwrap();
        let mut fleet = Fleet::read(&scenario).unwrap();
        fleet.check().map(|_| fleet.duration.to_string())
    };
    assert_eq!(fleet(35_999.0, "").unwrap(), "10h");
    assert_eq!(fleet(35_999.0, "duration = \"15m\"").unwrap(), "15m");
    assert_eq!(fleet(35_999.0, "duration = \"2d\"").unwrap(), "10h");
    // The maximum is one week, including the warm-up.
    assert_eq!(fleet(864_000.0, "warmup = \"1h\"").unwrap(), "167h");
    assert!(fleet(864_000.0, "duration = \"8d\"").is_err());
    let mut without = Fleet::default();
    without.check().unwrap();
    assert_eq!(without.duration.to_string(), "15m");
}

#[test]
fn missing_lookups_and_single_seeds_leave_cells_empty() {
    let trial = |mut fleet: Fleet| {
        let log = fleet.check().unwrap();
        let trial = play(&fleet, log.as_ref(), 3, &Stop::default()).unwrap();
        (Job { strategy: fleet.strategy, turnover: None, agents: None, seed: 3 }, trial)
    };
    let idle = rows(&[trial(Fleet { lookups_per_minute: 0.0, ..small() })]);
    assert_eq!((idle[0].lookups, idle[0].success), (0, None), "{idle:?}");
    assert!(idle[0].hops.mean.is_sign_positive(), "{idle:?}");
    assert_eq!(cells(&idle[0])[4..8], ["–"; 4], "success, p50, p95, hops");
    let busy = rows(&[trial(small())]);
    let line = cells(&busy[0])[4..8].join(" ");
    assert!(line.contains(" % ") && !line.contains('±') && !line.contains('–'), "{line}");
}

#[test]
fn overlapping_intervals_are_not_a_difference() {
    let of = |mean, band| Mean { mean, band: Some(band) };
    assert!(!of(33.0, 6.0).differs(&of(36.0, 9.0)));
    assert!(of(33.0, 1.0).differs(&of(36.0, 1.0)));
    assert!(!Mean::of(&[1.0]).differs(&Mean::of(&[2.0])), "one seed says nothing");
    assert_eq!(format!("{:.0} {:.1}", of(33.0, 6.0), Mean::of(&[2.0])), "33 ± 6 2.0");
}

#[test]
fn a_repeated_weight_is_rejected() {
    let error = Weights::defaults(false).changed("churn=1,churn=2").unwrap_err();
    assert!(error.contains("twice"), "{error}");
}

#[test]
fn overflow_and_syntax_errors_are_distinguished() {
    let told = |text: &str| text.parse::<Span>().unwrap_err().to_string();
    assert!(told("99999999999d").contains("out of range"));
    assert!(told("soon").contains("expected a number"));
}

#[test]
fn a_stopped_trial_has_no_figures() {
    let (mut fleet, stop) = (small(), Stop::default());
    fleet.check().unwrap();
    stop.now.store(true, Relaxed);
    assert_eq!(play(&fleet, None, 1, &stop), None);
}

#[test]
fn an_interrupted_trial_is_reported_but_not_saved() {
    let (dir, stop) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let fleet = Fleet { duration: Span::seconds(500_000.0), ..small() };
    let job = Job { strategy: fleet.strategy, turnover: None, agents: None, seed: 1 };
    let run = Run::create(dir.path(), "simulate", fleet, vec![job], ().into()).unwrap();
    let options = RunOptions { jobs: 1, stop: &stop, deadline: None };
    let trials = run.play(&options, &mut |p| _ = stop.fetch_or(p.share > 0.001, Relaxed)).unwrap();
    assert!(trials[0].1.figures.lookups > 100, "{trials:?}");
    assert_eq!(cells(&rows(&trials)[0])[3], "partial");
    assert_eq!(std::fs::read_dir(dir.path().join("trials")).unwrap().count(), 0);
}

#[test]
fn a_plan_scores_a_reference_higher_with_keepers() {
    let wish = homing_sim::lab::plan::Requirements {
        agents: 20,
        lifetime: Span::seconds(6.0 * 3_600.0),
        model: Model::Weibull,
        audit: false,
        content: true,
        self_contained: false,
        weights: Weights::defaults(false),
    };
    let (dir, stop) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let run = Run::create(dir.path(), "plan", wish.fleet(), wish.jobs(), ().into()).unwrap();
    let trials = run.play(&RunOptions { jobs: 1, stop: &stop, deadline: None }, &mut |_| {});
    let candidates = wish.advice(&trials.unwrap()).unwrap().candidates;
    let of = |strategy| candidates.iter().find(|it| it.strategy == strategy).unwrap();
    let (kept, alone) = (of(Strategy::IpnsKept), of(Strategy::Ipns));
    assert!(kept.scores[0].evidence.starts_with("0 of "), "{kept:?}");
    assert!(kept.total > alone.total + 0.5, "{kept:?} {alone:?}");
}

#[test]
fn a_reference_simulation_can_be_interrupted() {
    let results = homing_sim::references::play_until(Default::default(), &AtomicBool::new(true));
    assert_eq!(results.asked, 0);
}

#[test]
fn invalid_fleets_are_rejected_before_simulating() {
    let region = |name: &str| Region { name: name.into(), share: 1.0, rtt: Span::seconds(0.1) };
    let route =
        |from: &str, to: &str| Route { from: from.into(), to: to.into(), rtt: Span::seconds(0.1) };
    let twice = vec![route("eu", "us"), route("us", "eu")];
    let cases: [(Fleet, &str); 8] = [
        (Fleet { agents: 1, ..small() }, "agents"),
        (Fleet { loss: 0.9, ..small() }, "loss"),
        (Fleet { events: Some("x".into()), ..small() }, "combined with sessions"),
        (Fleet { k: 100, ..small() }, "k, alpha"),
        (
            Fleet { agents: 200_000, duration: Span::seconds(86_400.0), ..small() },
            "would take days",
        ),
        (Fleet { strategy: Strategy::Ipns, ..small() }, "compare"),
        (Fleet { forge: true, ..small() }, "needs adversaries"),
        (
            Fleet { regions: vec![region("eu"), region("us")], routes: twice, ..small() },
            "us to eu is listed twice",
        ),
    ];
    for (mut fleet, what) in cases {
        let error = fleet.check().unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
}
