//! A month in the life of a reference whose owner is mostly away.

use std::time::Duration;

use homing_sim::references::{ReferenceScenario, play};

const DAY: u64 = 24 * 3_600;

fn scenario() -> ReferenceScenario {
    let lifetime = Duration::from_secs(2 * DAY);
    let scenario = ReferenceScenario { keepers: 12, lifetime, ..ReferenceScenario::default() };
    println!("HOMING seed {}", scenario.seed);
    scenario
}

#[test]
fn kept_by_peers_it_resolves_to_the_newest_for_a_month_though_its_owner_is_mostly_away() {
    let seen = play(scenario());
    println!("{seen:?}");
    assert!(seen.asked > 1_400 && seen.departures > 1_000, "{seen:?}");
    assert_eq!((seen.newest, seen.older, seen.dark), (seen.asked, 0, 0), "{seen:?}");
}

#[test]
fn an_isolated_owner_is_warned_that_its_reference_is_unavailable() {
    let seen = play(ReferenceScenario { keepers: 0, ..scenario() });
    println!("{seen:?}");
    assert_eq!((seen.dark, seen.newest), (seen.asked, 0), "{seen:?}");
    assert!(seen.alone_hour.is_some_and(|hour| hour <= 26), "{seen:?}");
}

#[test]
fn without_keepers_dht_copies_expire_and_the_owner_is_warned() {
    let seen = play(ReferenceScenario { helpers: 12, ..ReferenceScenario::default() });
    println!("{seen:?}");
    assert!(seen.newest > 0 && seen.older == 0 && seen.departures > 1_000, "{seen:?}");
    // The record is valid for 12 hours, so it is unavailable for the rest of each day.
    assert!(seen.dark - seen.dark_early > seen.asked / 3, "{seen:?}");
    assert_eq!(seen.found_late, 0, "{seen:?}");
    // The owner is warned the first time it returns.
    assert_eq!(seen.unkept_hour, Some(25), "{seen:?}");
}

#[test]
fn a_departing_owner_without_keepers_is_warned_before_expiry() {
    let lifetime = Duration::from_secs(2 * DAY);
    let seen = play(ReferenceScenario {
        helpers: 12,
        lifetime,
        days: 8,
        owner_days: 3,
        ..ReferenceScenario::default()
    });
    println!("{seen:?}");
    assert!(seen.newest > 0 && seen.found_late == 0, "{seen:?}");
    assert!(seen.last_found_hour <= 50 + 48 && seen.dark > 0, "{seen:?}");
    assert_eq!(seen.unkept_hour, Some(25), "{seen:?}");
    // With keepers there is no warning.
    let kept = play(ReferenceScenario {
        keepers: 12,
        lifetime,
        days: 8,
        owner_days: 3,
        ..ReferenceScenario::default()
    });
    assert_eq!((kept.unkept_hour, kept.dark_early), (None, 0), "{kept:?}");
}

#[test]
fn keepers_serve_an_abandoned_reference_and_warn_before_it_expires() {
    let seen = play(ReferenceScenario { days: 8, owner_days: 3, ..scenario() });
    println!("{seen:?}");
    let (found, ended) = (seen.last_found_hour, seen.ended_hour);
    assert!(seen.dark > 0 && seen.older == 0, "{seen:?}");
    assert!(found <= ended && ended - found <= 1, "{seen:?}");
    let said = seen.expiring_hour.expect("a keeper says it");
    assert!(said + 20 < ended, "{seen:?}");
}
