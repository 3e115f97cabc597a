//! Measures one relay with thousands of [light clients](crate::clients): idle, and as it restarts.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;

use super::hosts::{Fleet, Relay};
use super::network::Network;
use super::options::Options;
use super::outage::behind_relay;
use super::results::{Results, figure};
use super::script::Script;
use super::usage::{Meter, Metrics, Usage, private_mb};

const RESTART_GAP: Duration = Duration::from_secs(2);
/// The time without progress after which the clients that have no link count as lost.
const STALL: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);

/// The process of the clients.
struct Clients {
    script: Script,
    size: usize,
}

/// What the clients say about themselves.
#[derive(Clone, Copy, Default)]
struct Tally {
    linked: usize,
    failed_connects: usize,
    lost_links: usize,
}

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let size = options.clients;
    let mut fleet = Fleet::create(network, &options.binaries[0], None, 1)?;
    let mut command = network.host()?.namespace.command(std::env::current_exe()?);
    command.args(["clients", fleet.token(), &size.to_string()]);
    let mut clients = Clients { script: behind_relay(|| Script::spawn(command))?, size };
    let relay = &mut fleet.relays[0];

    let meter = Meter::start(&relay.daemon, &relay.host)?;
    let joined = clients.until_linked(results)?;
    report("join", relay, size, &meter.read()?, joined, results)?;
    if joined.linked < size {
        return Ok(());
    }

    sleep(options.settle);
    let before = clients.tally()?;
    let meter = Meter::start(&relay.daemon, &relay.host)?;
    sleep(options.window);
    let idle = clients.tally()?;
    report("idle", relay, size, &meter.read()?, idle.since(before), results)?;
    results.limit("idle, lost_links", idle.since(before).lost_links as f64, 0.0);

    relay.stop()?;
    sleep(RESTART_GAP);
    relay.start()?;
    let meter = Meter::start(&relay.daemon, &relay.host)?;
    let returned = clients.until_linked(results)?;
    report("restart", relay, size, &meter.read()?, returned.since(idle), results)
}

fn report(
    phase: &str,
    relay: &Relay,
    size: usize,
    used: &Usage,
    tally: Tally,
    results: &mut Results,
) -> Result<()> {
    // Listing thousands of peers for the metrics takes memory itself.
    let memory = private_mb(&relay.daemon)?;
    let metrics = Metrics::of(&relay.daemon)?;
    let row = vec![
        ("clients", json!(size)),
        ("phase", json!(phase)),
        ("seconds", figure(used.seconds)),
        ("linked", json!(tally.linked)),
        ("relay_links", json!(metrics.sum("links") as u64)),
        ("relay_connections", json!(metrics.sum("relay_clients") as u64)),
        ("relay_mb", figure(memory)),
        ("relay_cpu_s", figure(used.cpu_seconds)),
        ("core_percent", figure(100.0 * used.cpu_seconds / used.seconds)),
        ("kb_per_client", figure(used.wire_kb() / size as f64)),
        ("relay_refused", json!(metrics.sum("relay_refused_total") as u64)),
        ("queue_drops", json!(metrics.sum("relay_queue_drops_total") as u64)),
        ("failed_connects", json!(tally.failed_connects)),
        ("lost_links", json!(tally.lost_links)),
    ];
    results.add("crowd", row);
    results.at_least(&format!("{phase}, linked"), tally.linked as f64, size as f64);
    Ok(())
}

impl Clients {
    fn tally(&mut self) -> Result<Tally> {
        self.script.write("\n")?;
        let [linked, failed_connects, lost_links] =
            serde_json::from_str(&self.script.read_line()?).context("the clients have stopped")?;
        Ok(Tally { linked, failed_connects, lost_links })
    }

    /// Waits until all are linked, or their number has not grown for [`STALL`].
    fn until_linked(&mut self, results: &Results) -> Result<Tally> {
        let mut shown = Instant::now();
        let mut grew = Instant::now();
        let mut most = 0;
        loop {
            sleep(POLL);
            let tally = self.tally()?;
            if tally.linked == self.size || grew.elapsed() > STALL {
                return Ok(tally);
            }

            if tally.linked > most {
                most = tally.linked;
                grew = Instant::now();
            }
            if shown.elapsed() >= PROGRESS_PERIOD {
                results.progress(&format!("{} of {} clients are linked", tally.linked, self.size));
                shown = Instant::now();
            }
        }
    }
}

impl Tally {
    fn since(self, before: Self) -> Self {
        Self {
            linked: self.linked,
            failed_connects: self.failed_connects - before.failed_connects,
            lost_links: self.lost_links - before.lost_links,
        }
    }
}
