//! Chord, which the lab compares with Kademlia.

use homing_sim::lab::{Fleet, Lifetimes, Span, Stop, Strategy, play};

fn fleet() -> Fleet {
    Fleet {
        strategy: Strategy::Chord,
        agents: 150,
        duration: Span::seconds(300.0),
        warmup: Span::seconds(120.0),
        ..Fleet::default()
    }
}

#[test]
fn a_calm_ring_finds_everything_and_loses_nothing() {
    let mut fleet = fleet();
    fleet.check().unwrap();
    let figures = play(&fleet, None, 1, &Stop::default()).unwrap().figures;
    println!("{figures:?}");
    assert!(figures.success > 0.999 && figures.records_lost == 0, "{figures:?}");
    assert!(figures.lookups > 500 && figures.hops < 8.0);
    assert!(figures.convergence.last().is_some_and(|(_, share)| *share > 0.8), "{figures:?}");
}

#[test]
fn a_ring_under_churn_still_finds_most() {
    let sessions = Lifetimes { mean: Some(Span::seconds(1_800.0)), ..Lifetimes::default() };
    let mut fleet = Fleet { sessions: Some(sessions), ..fleet() };
    fleet.check().unwrap();
    let figures = play(&fleet, None, 2, &Stop::default()).unwrap().figures;
    println!("{figures:?}");
    assert!(figures.success > 0.98 && figures.leaves > 5, "{figures:?}");
}
