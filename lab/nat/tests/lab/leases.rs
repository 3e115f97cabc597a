//! Agents without a relay whose addresses change.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use homing_nat_lab::agent::{Agent, Lines};
use homing_nat_lab::ipv6::Families;
use homing_nat_lab::topology::{Host, Lab};

use crate::harness::{Notes, Scenario};
use crate::members::invite;
use crate::relays::ticket;
use crate::world::{introduce, ms, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "leases_change_for_a_writer_and_its_member", needs_binary: true, run: fleet },
    Scenario { name: "leases_change_under_a_connection", needs_binary: true, run: connected },
    Scenario { name: "leases_are_swapped", needs_binary: true, run: swapped },
    Scenario { name: "leases_come_late_for_a_pair_on_ipv6", needs_binary: true, run: late },
    Scenario { name: "leases_of_one_host_need_no_multicast", needs_binary: true, run: one_host },
    Scenario { name: "leases_are_followed_by_a_peers_name", needs_binary: true, run: host_name },
];

const FIXED_PORT: [&str; 2] = ["--listen", "0.0.0.0:4000"];
/// Half of the time after which a silent connection ends by itself.
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(65);
const COUNT_MULTICAST: &str = "add table ip watch
    add counter ip watch mdns
    add counter ip watch joins
    add chain ip watch out { type filter hook output priority 0; }
    add rule ip watch out ip protocol igmp counter name joins
    add rule ip watch out udp dport 5353 counter name mdns\n";

fn running(host: &Host, name: &str, flags: &[&str]) -> Result<Agent> {
    let mut agent = Agent::new(host, name)?;
    agent.start(&[], flags)?;
    Ok(agent)
}

/// Starts the first member of a fleet, and returns it with a token.
fn founder(host: &Host, flags: &[&str]) -> Result<(Agent, String)> {
    let agent = running(host, "first", flags)?;
    agent.json(&["fleet", "create", "lab"])?;
    let token = invite(&agent, "worker")?;
    Ok((agent, token))
}

fn reach(from: &Agent, to: &Agent) -> Result<String> {
    let what = format!("{} reaches {}", from.name(), to.name());
    until(&what, || Ok(from.run(&["ping", to.name(), "-c", "1"])?.ok())).map(ms)
}

fn fleet(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let (mut here, mut there) = (lab.host(lab.public())?, lab.host(lab.public())?);
    here.namespace().nft(COUNT_MULTICAST)?;
    let (mut a, token) = founder(&here, &[])?;
    here.readdress()?;
    let mut b = Agent::new(&there, "second")?;
    ensure!(here.namespace().counted("mdns")? == 0, "the writer has announced itself");
    b.start(&[], &["--join", &token])?;
    notes.add(format!("joined after {}", reach(&b, &a)?));
    ensure!(here.namespace().counted("mdns")? > 0, "the writer has not answered");

    for (agent, host) in [(&mut a, &mut here), (&mut b, &mut there)] {
        agent.stop()?;
        host.readdress()?;
    }
    a.start(&[], &[])?;
    b.start(&[], &[])?;
    notes.add(format!("met again after {}", reach(&a, &b)?));
    Ok(())
}

/// The connections of earlier calls lead to addresses that nobody has any more.
fn connected(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let (mut here, mut there) = (lab.host(lab.public())?, lab.host(lab.public())?);
    let (a, token) = founder(&here, &[])?;
    let b = running(&there, "second", &["--join", &token])?;
    let serve = |agent| Lines::listen(agent, &["cat", "--exec", "cat"]);
    let _services = (serve(&a)?, serve(&b)?);
    let call_both_ways = || {
        [(&b, &a), (&a, &b)].into_iter().try_for_each(|(from, to)| {
            let what = format!("{} calls {}", from.name(), to.name());
            until(&what, || Ok(from.run(&["connect", to.name(), "cat"])?.ok())).map(drop)
        })
    };
    call_both_ways()?;
    here.readdress()?;
    there.readdress()?;
    let changed = Instant::now();
    call_both_ways()?;
    let took = changed.elapsed();
    notes.add(format!("calls both ways after {}", ms(took)));
    ensure!(took < REPLACEMENT_LIMIT, "the calls took {}", ms(took));
    Ok(())
}

/// With one port on both hosts, each finds itself at the other's last address.
fn swapped(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let (here, there) = (lab.host(lab.public())?, lab.host(lab.public())?);
    let (mut a, token) = founder(&here, &FIXED_PORT)?;
    let mut b = running(&there, "second", &["--join", &token, FIXED_PORT[0], FIXED_PORT[1]])?;
    reach(&b, &a)?;
    for (agent, host, other) in [(&mut a, &here, &there), (&mut b, &there, &here)] {
        agent.stop()?;
        let new = other.address();
        host.namespace().ip(&format!("address flush dev eth0\naddress add {new}/16 dev eth0"))?;
    }
    a.start(&[], &FIXED_PORT)?;
    b.start(&[], &FIXED_PORT)?;
    notes.add(format!("met again after {}", reach(&a, &b)?));
    Ok(())
}

fn late(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let (here, there) = (lab.host_speaking(Families::V6)?, lab.host_speaking(Families::V6)?);
    let mut a = running(&here, "first", &[])?;
    let mut b = running(&there, "second", &["--peer", &ticket(&a)?])?;
    introduce(&b, &a)?;
    reach(&b, &a)?;
    for (agent, host) in [(&mut a, &here), (&mut b, &there)] {
        agent.stop()?;
        host.namespace().ip("address flush dev eth0\nlink set eth0 down")?;
        agent.start(&[], &[])?;
    }
    for (n, host) in [(1, &here), (2, &there)] {
        let address = format!("address add 2001:db8:77::{n}/64 dev eth0 nodad");
        host.namespace().ip(&format!("link set eth0 up\n{address}"))?;
    }
    notes.add(format!("met again after {}", reach(&a, &b)?));
    Ok(())
}

fn one_host(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let mut host = lab.host(lab.public())?;
    host.namespace().nft(COUNT_MULTICAST)?;
    let (mut a, token) = founder(&host, &[])?;
    let mut b = running(&host, "second", &["--join", &token])?;
    reach(&b, &a)?;
    a.stop()?;
    b.stop()?;
    ensure!(host.namespace().counted("joins")? == 0, "agents on one host have joined a group");
    host.readdress()?;
    b.start(&[], &[])?;
    // Long enough for a question about the silent writer.
    sleep(Duration::from_secs(4));
    a.start(&[], &[])?;
    notes.add(format!("met again after {}", reach(&b, &a)?));
    ensure!(host.namespace().counted("mdns")? == 0, "agents on one host have sent multicast");

    // Both share the port, and the writer remembers that its token's address is stale.
    a.stop()?;
    a.start(&[], &[])?;
    let other = lab.host(lab.public())?;
    let c = running(&other, "third", &["--join", &token])?;
    reach(&c, &a)?;
    reach(&c, &b).map(drop)
}

fn host_name(_: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let here = lab.host(lab.public())?;
    here.namespace().hosts("")?;
    let early = running(&here, "early", &["--peer", "seed.lab:4000"])?;
    for name in ["old", "new"] {
        let host = lab.host(lab.public())?;
        let mut seed = running(&host, name, &FIXED_PORT)?;
        here.namespace().hosts(&format!("{} seed.lab\n", host.address()))?;
        until("the name is followed", || Ok(early.run(&["resolve", name])?.ok()))?;
        seed.stop()?;
    }
    Ok(())
}
