//! Counts a relay's links while it is short of CPU and its whole fleet starts, and afterwards.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use homing_testing::daemon::Signal;
use serde_json::json;

use super::hosts::{Fleet, Relay};
use super::network::Network;
use super::options::Options;
use super::results::Results;

/// The relay is stopped and continued once in this time.
const CYCLE: Duration = Duration::from_millis(200);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the released relay may take to link all members.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let size = options.members;
    let mut fleet = Fleet::of_size(network, options, size)?;
    let mut relay = fleet.relays.remove(0);
    fleet.members.iter_mut().try_for_each(|member| member.daemon.kill())?;
    // A fresh relay has no links left over from the killed daemons.
    relay.daemon.kill()?;
    relay.start()?;
    let began = Instant::now();
    let sample = |results: &mut Results, phase: &str| {
        thread::sleep(SAMPLE_INTERVAL);
        let links = relay.links().ok();
        let seconds = json!(began.elapsed().as_secs());
        results.add(
            "overload",
            vec![("seconds", seconds), ("relay", json!(phase)), ("links", json!(links))],
        );
        links.unwrap_or_default()
    };
    let links = thread::scope(|scope| {
        let throttle = scope.spawn(|| throttle(&relay, options));
        (0..size).try_for_each(|index| fleet.start(index))?;
        let mut links = sample(results, "throttled");
        while began.elapsed() + SAMPLE_INTERVAL < options.window {
            links = sample(results, "throttled");
        }
        throttle.join().expect("signals do not panic").map(|()| links)
    })?;
    // One link is the key holder's.
    if links <= 1 {
        results.miss("the throttled relay served no members".to_owned());
    }
    let released = Instant::now();
    while sample(results, "released") <= size {
        if released.elapsed() > RECOVERY_LIMIT {
            results.miss(format!("the relay did not link all members within {RECOVERY_LIMIT:?}"));
            break;
        }
    }
    Ok(())
}

/// Lets the relay run for only its share of each cycle, until the window has passed.
fn throttle(relay: &Relay, options: &Options) -> Result<()> {
    let running = CYCLE * options.share_percent / 100;
    let began = Instant::now();
    while began.elapsed() < options.window {
        relay.daemon.signal(Signal::SIGSTOP)?;
        thread::sleep(CYCLE - running);
        relay.daemon.signal(Signal::SIGCONT)?;
        thread::sleep(running);
    }
    Ok(())
}
