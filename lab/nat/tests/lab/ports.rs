//! Tests port prediction between a symmetric and a port-restricted NAT.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Lines;
use homing_nat_lab::impair::{Effect, Impairments, Packets};
use homing_nat_lab::nat::Nat::{PortRestricted, Symmetric};
use homing_nat_lab::topology::Host;
use homing_nat_lab::topology::Place::{self, Behind, Carrier};
use homing_testing::{WAIT_LIMIT, exec};

use crate::harness::{Notes, Scenario};
use crate::matrix::{both_say, explained, goes_direct};
use crate::members::wait;
use crate::workload::Workload;
use crate::world::{Machine, Pings, World, introduce, metric, ms, path_kind, status, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "ports_are_predicted_against_a_symmetric_nat",
        needs_binary: true,
        run: predicted,
    },
    Scenario {
        name: "port_prediction_off_at_one_end_is_off",
        needs_binary: true,
        run: switched_off,
    },
    Scenario {
        name: "a_predicted_path_is_taken_again_after_a_detour",
        needs_binary: true,
        run: taken_again,
    },
    Scenario {
        name: "timed::a_predicted_path_that_dies_falls_back_and_comes_again",
        needs_binary: true,
        run: falls_back,
    },
];

/// The reason code that both ends report.
pub(crate) const CODE: &str = "port_prediction";

/// Sent each way over the direct path.
const BYTES: usize = 4_000_000;

/// How long a pair without prediction is watched: an attempt would begin after two seconds.
const OFF_WATCH: Duration = Duration::from_secs(5);

/// The longest gap allowed when a path fails silently.
const FALL_BACK_LIMIT: Duration = Duration::from_secs(6);

/// The time allowed from such a failure until the path is direct again.
const RETURN_LIMIT: Duration = Duration::from_secs(48);

fn predicted(notes: &mut Notes) -> Result<()> {
    let pairs: [(Place, Place, &str); 4] = [
        (Behind(PortRestricted), Behind(Symmetric), "port-restricted × symmetric"),
        (Behind(Symmetric), Behind(PortRestricted), "symmetric × port-restricted"),
        (Carrier(PortRestricted), Behind(Symmetric), "CGNAT × symmetric"),
        (Carrier(Symmetric), Behind(PortRestricted), "symmetric CGNAT × port-restricted"),
    ];
    for (here, there, name) in pairs {
        let world = World::with_relays(1)?;
        let (a, b) = world.strangers(here, there)?;
        let text = goes_direct(&a, &b, CODE)?;
        for (me, peer) in [(&a, &b), (&b, &a)] {
            let path = status(&me.agent, peer.agent.name())?["path"].clone();
            let outside = outside(peer)?.to_string();
            let remote = path["remote"].to_string();
            ensure!(remote.contains(&outside), "{} sees {path}, not {outside}", me.agent.name());
        }
        // These transfers bypass the relay.
        let both = (send(&a, &b)?, send(&b, &a)?);
        notes.add(format!("{name}: {text}, {BYTES} bytes in {} and {}", ms(both.0), ms(both.1)));

        // On a busy machine the forwarder can be the slower way, and is then left for some seconds.
        wait("the path is direct after the transfers", || {
            let path = status(&a.agent, "agent-b")?["path"].clone();
            ensure!(path["kind"] == "direct", "{path}");
            Ok(())
        })?;
        revoked(&a, &b)?;
    }
    Ok(())
}

/// Returns a host's external address.
fn outside(machine: &Machine) -> Result<Ipv4Addr> {
    Ok(machine.routers.last().context("behind a router")?.wan())
}

/// Sends data through a `forward` and verifies the receiver's digest.
pub(crate) fn send(from: &Machine, to: &Machine) -> Result<Duration> {
    let probe = env!("CARGO_BIN_EXE_lab-probe");
    let mut digest = to.host.namespace().command(probe);
    digest.args(["digest", "127.0.0.1:9000"]);
    let _digest = Lines::serve(digest)?;
    let _listener = Lines::listen(&to.agent, &["backup", "--to", "9000"])?;
    let target = format!("{}:backup", to.agent.name());
    let forward = Lines::start(from.agent.command(&["forward", "0", &target, "-o", "name"]))?;
    let (_, place) = forward.next(WAIT_LIMIT).context("`forward` printed no address")?;
    let mut pour = from.host.namespace().command(probe);
    pour.args(["pour", &place, &BYTES.to_string()]);
    let poured = exec::run(pour, "", WAIT_LIMIT)?;
    ensure!(poured.ok(), "{}", poured.stderr);
    Ok(poured.elapsed)
}

/// Checks that no packets pass between the hosts after trust is revoked.
fn revoked(a: &Machine, b: &Machine) -> Result<()> {
    a.agent.json(&["trust", "revoke", "agent-b", "--yes"])?;
    // The transport closes any remaining links after two seconds.
    thread::sleep(Duration::from_secs(3));
    count(&b.host, outside(a)?)?;
    thread::sleep(Duration::from_secs(3));
    let passed = b.host.namespace().counted("seen")?;
    ensure!(passed == 0, "{passed} packets after the revocation");
    Ok(())
}

fn count(host: &Host, other: Ipv4Addr) -> Result<()> {
    let rules = format!(
        "table ip watch {{
  counter seen {{}}
  chain arriving {{ type filter hook prerouting priority raw; policy accept; ip saddr {other} counter name seen; }}
  chain leaving {{ type filter hook output priority raw; policy accept; ip daddr {other} counter name seen; }}
}}
"
    );
    host.namespace().nft(&rules).map(drop)
}

fn switched_off(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let a = world.running(Behind(PortRestricted), "agent-a")?;
    let mut b = world.machine(Behind(Symmetric), "agent-b")?;
    b.agent.json(&["config", "set", "transport.port_prediction", "false"])?;
    b.agent.start(&world.all_relays(), &[])?;
    introduce(&a.agent, &b.agent)?;
    let codes = ["symmetric_nat_remote", "symmetric_nat_local"];
    let text = explained(&a, &b, codes)?;
    thread::sleep(OFF_WATCH);
    both_say(&a, &b, "relay", codes)?;
    for agent in [&a.agent, &b.agent] {
        let tried = metric(agent, "port_predictions_total")?;
        ensure!(tried == 0, "{} tried {tried} times", agent.name());
    }
    notes.add(text);
    Ok(())
}

fn taken_again(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.strangers(Behind(PortRestricted), Behind(Symmetric))?;
    goes_direct(&a, &b, CODE)?;
    let work = Workload::start(&a, &b)?;
    let attempts = metric(&a.agent, "port_predictions_total")?;
    let mut impairments = Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"));
    let route = [&a.routers[0].site(), &b.routers[0].site()];
    let cut = impairments.add(&[route], Packets::Udp, Effect::Drop)?;
    until("the path is left", || Ok(path_kind(&a.agent, "agent-b")? == "relay"))?;
    impairments.remove(cut)?;
    let healed = Instant::now();
    until_predicted(&a, &b)?;
    notes.add(format!("direct again {} after the repair", ms(healed.elapsed())));
    ensure!(metric(&a.agent, "port_predictions_total")? == attempts, "it took a new prediction");
    work.finish(notes)
}

fn falls_back(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.strangers(Behind(PortRestricted), Behind(Symmetric))?;
    goes_direct(&a, &b, CODE)?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    for (what, limit) in [("NAT rebinding", FALL_BACK_LIMIT), ("new address", FALL_BACK_LIMIT)] {
        let changed = Instant::now();
        match what {
            "NAT rebinding" => b.routers[0].rebind()?,
            _ => b.host.readdress()?,
        }
        pings.run_for(Duration::from_secs(8));
        let gap = pings.gap_since(changed);
        notes.add(format!("{what}: gap {}", ms(gap)));
        ensure!(gap < limit, "{what}: {} without an answer", ms(gap));
        until_predicted(&a, &b)?;
        let took = changed.elapsed();
        notes.add(format!("{what}: direct again {} after it", ms(took)));
        ensure!(took < RETURN_LIMIT, "{what}: took {}", ms(took));
    }
    work.finish_within(notes, FALL_BACK_LIMIT)
}

fn until_predicted(a: &Machine, b: &Machine) -> Result<()> {
    let said = || Ok(both_say(a, b, "direct", [CODE; 2]).is_ok());
    until("direct again", said).map(drop)
}
