//! Tests all 28 pairs of network types. Each must connect, directly where possible, and otherwise
//! report the same reason at both ends.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::nat::Nat::{FullCone, PortRestricted, Symmetric, UdpBlocked};
use homing_nat_lab::topology::Place::{self, Behind, Carrier, Public};
use homing_testing::{WAIT_LIMIT, within};

use crate::harness::{Notes, Scenario};
use crate::world::{DIRECT_WAIT, Machine, World, introduce, ms, ping_until_direct, status};

pub(crate) const SCENARIOS: &[Scenario] =
    &[Scenario { name: "matrix_of_all_places", needs_binary: true, run: matrix }];

/// How long the relayed pairs are watched for an unexpected direct path.
const RELAYED_WATCH: Duration = Duration::from_secs(4);

const PLACES: [(&str, Place); 7] = [
    ("public", Public),
    ("fullcone", Behind(FullCone)),
    ("prc", Behind(PortRestricted)),
    ("sym", Behind(Symmetric)),
    ("cgnat", Carrier(PortRestricted)),
    ("cgnatsym", Carrier(Symmetric)),
    ("blocked", Behind(UdpBlocked)),
];

fn matrix(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let here = machines(&world, "")?;
    let there = machines(&world, "2")?;
    let mut wrong = Vec::new();
    let mut relayed = Vec::new();
    for (a, first) in here.iter().zip(PLACES) {
        for (b, second) in there.iter().zip(PLACES).skip_while(|(_, place)| place.0 != first.0) {
            let reasons = reasons(first.1, second.1);
            if reasons[0] != reasons[1] || !DIRECT.contains(&reasons[0]) {
                introduce(&a.agent, &b.agent)?;
                relayed.push((a, b, reasons));
                continue;
            }
            match goes_direct(a, b, reasons[0]) {
                Ok(text) => notes.add(format!("{} {text}", pair(a, b))),
                Err(error) => wrong.push(format!("{}: {error:#}", pair(a, b))),
            }
        }
    }
    wrong.extend(stay_relayed(notes, &relayed));
    ensure!(wrong.is_empty(), "{}", wrong.join("\n  "));
    Ok(())
}

/// The codes of a direct path.
const DIRECT: [&str; 2] = ["direct", crate::ports::CODE];

fn machines(world: &World, suffix: &str) -> Result<Vec<Machine>> {
    PLACES.iter().map(|(name, place)| world.running(*place, &format!("{name}{suffix}"))).collect()
}

fn pair(a: &Machine, b: &Machine) -> String {
    format!("{:>8} × {:<9}", a.agent.name(), b.agent.name())
}

/// Returns the reason code expected at each end, according to RFC 4787.
fn reasons(here: Place, there: Place) -> [&'static str; 2] {
    let blocked = |place| place == Behind(UdpBlocked);
    let symmetric = |place| matches!(place, Behind(Symmetric) | Carrier(Symmetric));
    // Without filtering, the peer's source port does not matter.
    let open = |place| matches!(place, Public | Behind(FullCone));
    match (blocked(here), blocked(there), symmetric(here), symmetric(there)) {
        (true, true, ..) => ["udp_blocked_both"; 2],
        (true, ..) => ["udp_blocked_local", "udp_blocked_remote"],
        (_, true, ..) => ["udp_blocked_remote", "udp_blocked_local"],
        (_, _, true, true) => ["symmetric_nat_both"; 2],
        (_, _, true, _) if !open(there) => [crate::ports::CODE; 2],
        (_, _, _, true) if !open(here) => [crate::ports::CODE; 2],
        _ => ["direct"; 2],
    }
}

/// Establishes trust and measures the time from approval to a direct path.
pub(crate) fn goes_direct(a: &Machine, b: &Machine, code: &str) -> Result<String> {
    let approved = introduce(&a.agent, &b.agent)?;
    let report = ping_until_direct(&a.agent, b.agent.name(), DIRECT_WAIT)?;
    let took = approved.elapsed();
    ensure!(report["direct_after_ms"].is_number(), "not direct within {DIRECT_WAIT:?}: {report}");
    ensure!(report["path"]["reason"] == code, "the ping's path: {}", report["path"]);
    // The other end may see its first packet a moment later.
    agree(a, b, "direct", [code; 2])?;
    Ok(format!("direct {} after the approval", ms(took)))
}

/// Checks that all these pairs stay relayed and report the expected reasons.
fn stay_relayed(
    notes: &mut Notes,
    pairs: &[(&Machine, &Machine, [&'static str; 2])],
) -> Vec<String> {
    let watched = Instant::now();
    let mut wrong = Vec::new();
    for (a, b, codes) in pairs {
        match explained(a, b, *codes) {
            Ok(text) => notes.add(format!("{} {text}", pair(a, b))),
            Err(error) => wrong.push(format!("{}: {error:#}", pair(a, b))),
        }
    }
    std::thread::sleep(RELAYED_WATCH.saturating_sub(watched.elapsed()));
    for (a, b, codes) in pairs {
        if let Err(error) = both_say(a, b, "relay", *codes) {
            wrong.push(format!("{} later: {error:#}", pair(a, b)));
        }
    }
    wrong
}

/// Checks that a pair works through the relay and reports the expected reasons.
pub(crate) fn explained(a: &Machine, b: &Machine, codes: [&str; 2]) -> Result<String> {
    let report = a.agent.json(&["ping", b.agent.name(), "-c", "3", "--interval", "50ms"])?;
    ensure!(report["received"] == 3, "{report}");
    agree(a, b, "relay", codes)?;
    let checked = a.agent.json(&["netcheck", b.agent.name()])?;
    let peer = &checked["peer"];
    ensure!(peer["path"]["reason"] == codes[0] && peer["hint"].is_string(), "netcheck: {peer}");
    Ok(format!("relayed: {} | {}", codes[0], codes[1]))
}

/// Waits until both ends report the expected path and reason.
fn agree(a: &Machine, b: &Machine, kind: &str, codes: [&str; 2]) -> Result<()> {
    within(WAIT_LIMIT, "both ends agree", || both_say(a, b, kind, codes))
        .map_err(anyhow::Error::msg)
}

pub(crate) fn both_say(a: &Machine, b: &Machine, kind: &str, codes: [&str; 2]) -> Result<()> {
    says(a, b, kind, codes[0])?;
    says(b, a, kind, codes[1])
}

/// Checks the path that one agent's `status` reports.
fn says(me: &Machine, peer: &Machine, kind: &str, reason: &str) -> Result<()> {
    let seen = status(&me.agent, peer.agent.name())?;
    let path = seen.get("path").context("path")?;
    let right = path["kind"] == kind && path["reason"] == reason;
    ensure!(right, "{} sees {path}, not {kind} {reason}", me.agent.name());
    ensure!(path["reason_text"].is_string(), "no text in {path}");
    Ok(())
}
