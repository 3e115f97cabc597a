//! Tests `--relay public` with nothing but iroh's own servers between the hosts.

mod servers;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::{PortRestricted, UdpBlocked};
use homing_nat_lab::topology::Place::{Behind, Public};
use homing_testing::clock::Clock;

use crate::harness::{Notes, Scenario, Skip};
use crate::members::{invite, wait};
use crate::world::{Machine, approve, ms, until, until_direct};
use servers::Servers;

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::public_servers_give_a_first_call_and_a_reunion",
        needs_binary: true,
        run: first_call,
    },
    Scenario {
        name: "public_servers_carry_a_fleet_until_it_has_a_relay",
        needs_binary: true,
        run: fleet,
    },
    Scenario { name: "public_servers_may_fail_and_return", needs_binary: true, run: outage },
    Scenario {
        name: "public_servers_outlast_records_and_wrong_clocks",
        needs_binary: true,
        run: clocks,
    },
    Scenario { name: "public_servers_point_to_a_successor", needs_binary: true, run: takeover },
    Scenario {
        name: "public_servers_hear_nothing_without_the_flag",
        needs_binary: true,
        run: silence,
    },
];

const PUBLIC: [&str; 2] = ["--relay", "public"];
const REUNION_MAX: Duration = Duration::from_secs(10);
pub(crate) const MCP_SERVER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/homing/tests/matrix/plain_server.py");
/// Counts whatever leaves a host, and the queries to a resolver on the host itself.
const CAPTURE: &str = "table ip watch {
  counter seen {}
  chain leaving { type filter hook output priority raw; policy accept;
    oifname != lo counter name seen
    meta l4proto { tcp, udp } th dport 53 counter name seen
  }
}
";
const COUNT_CONNECTIONS: &str = "add counter ip watch opened
add rule ip watch leaving oifname != lo tcp flags == syn counter name opened
";

/// Runs `homing up` for a daemon that ends with this test, and returns all that it printed.
fn up(agent: &Agent, flags: &[&str]) -> Result<String> {
    let owner = std::process::id().to_string();
    let start = ["up", "--hostname", agent.name(), "--stop-with", &owner];
    let finished = agent.run(&[&start[..], flags].concat())?;
    ensure!(finished.ok(), "{}", finished.describe());
    Ok(finished.stdout + &finished.stderr)
}

fn info(agent: &Agent, field: &str) -> Result<String> {
    let info = agent.json(&["info"])?;
    info[field].as_str().map(str::to_owned).with_context(|| format!("{field} in {info}"))
}

fn reach(agent: &Agent, peer: &str) -> Result<()> {
    let what = format!("{} reaches {peer}", agent.name());
    wait(&what, || agent.json(&["ping", peer, "-c", "1"])).map(drop)
}

fn refuses(agent: &Agent, arguments: &[&str], words: &str) -> Result<()> {
    let (error, ..) = agent.failure(arguments)?;
    ensure!(error.to_string().contains(words), "{arguments:?}: {error}");
    Ok(())
}

/// Starts an agent that nobody can find at an earlier address.
fn relayed(servers: &Servers, name: &str, flags: &[&str]) -> Result<Machine> {
    let mut machine = servers.machine(Behind(UdpBlocked), name)?;
    machine.agent.start(&[], flags)?;
    Ok(machine)
}

/// Kills all agents before it starts any, so that none can tell another where it is.
fn restart(machines: &mut [(&mut Machine, &[&str])]) -> Result<()> {
    machines.iter_mut().try_for_each(|(machine, _)| machine.agent.kill())?;
    machines.iter_mut().try_for_each(|(machine, flags)| machine.agent.spawn(&[], flags))
}

fn first_call(notes: &mut Notes) -> Result<()> {
    let mut servers = Servers::start()?;
    let mut a = servers.machine(Behind(PortRestricted), "planner")?;
    let mut b = servers.machine(Behind(PortRestricted), "worker")?;
    let expose = format!("mcp=-- python3 '{MCP_SERVER}' sessions echo");
    let call = ["mcp", "call", "worker", "echo", "{}"];

    let began = Instant::now();
    let said = up(&b.agent, &["--relay", "public", "--expose", &expose])?;
    let code = said.split_whitespace().find(|word| word.starts_with("homingcode1"));
    let code = code.with_context(|| format!("no code in {said}"))?;
    up(&a.agent, &PUBLIC)?;
    a.agent.json(&["handshake", code])?;
    b.agent.json(&["approve", "planner"])?;
    let result = a.agent.json(&call)?;
    ensure!(result.to_string().contains("planner"), "{result}");
    notes.add(format!("five commands in {}", ms(began.elapsed())));
    ensure!(said.contains("n0") && !said.contains("warning"), "{said}");
    until_direct(&a.agent, "worker")?;

    for machine in [&mut a, &mut b] {
        machine.agent.json(&["daemon", "stop"])?;
        machine.routers.push(servers.world.lab.router(PortRestricted, servers.world.lab.public())?);
        machine.host.move_to(machine.routers[1].lan())?;
    }
    let began = Instant::now();
    up(&a.agent, &[])?;
    let said = up(&b.agent, &[])?;
    wait("the tool answers again", || a.agent.json(&call))?;
    let took = began.elapsed();
    notes.add(format!("both moved: the tool answered {} after the first start", ms(took)));
    ensure!(took < REUNION_MAX, "{took:?}\n{}", a.agent.log_tail());
    ensure!(said.contains(code) && !said.contains("n0,"), "{said}");
    for machine in [&a, &b] {
        machine.agent.json(&["daemon", "stop"])?;
    }
    servers.stop()
}

fn fleet(notes: &mut Notes) -> Result<()> {
    let mut servers = Servers::start()?;
    let mut admin = relayed(&servers, "admin", &PUBLIC)?;
    admin.agent.json(&["fleet", "create", "lab"])?;
    refuses(&admin.agent, &["fleet", "relay", "trust"], "only forwards packets")?;
    let token = invite(&admin.agent, "worker")?;
    // The token must outlast the instance that it names.
    restart(&mut [(&mut admin, &PUBLIC)])?;
    let mut one = relayed(&servers, "one", &["--join", &token])?;
    let mut two = relayed(&servers, "two", &["--join", &token])?;
    reach(&one.agent, "two")?;
    reach(&admin.agent, "tag:worker")?;

    let began = Instant::now();
    restart(&mut [(&mut admin, &PUBLIC), (&mut one, &[]), (&mut two, &[])])?;
    reach(&two.agent, "one")?;
    reach(&admin.agent, "two")?;
    notes.add(format!("all restarted: {}", ms(began.elapsed())));
    admin.agent.kill()?;
    let began = Instant::now();
    restart(&mut [(&mut one, &[]), (&mut two, &[])])?;
    reach(&one.agent, "two")?;
    notes.add(format!("restarted without the inviter: {}", ms(began.elapsed())));
    admin.agent.start(&[], &PUBLIC)?;

    // One member is away while the fleet moves.
    two.agent.stop()?;
    let host = servers.world.lab.host(servers.world.lab.public())?;
    let relay = Relay::start(&host)?;
    admin.agent.json(&["fleet", "relay", "add", relay.url()])?;
    two.agent.start(&[], &[])?;
    for member in [&one, &two] {
        wait("the member uses only the fleet's relay", || {
            let info = member.agent.json(&["info"])?;
            let relays = &info["relays"];
            let has_moved = relays[0]["relay"] == relay.url() && relays[1].is_null();
            ensure!(has_moved && info["code"].is_null(), "{info}");
            Ok(())
        })?;
    }
    servers.stop()?;
    restart(&mut [(&mut admin, &PUBLIC), (&mut one, &["--join", &token]), (&mut two, &[])])?;
    reach(&one.agent, "two")?;
    reach(&two.agent, "admin")
}

fn outage(_: &mut Notes) -> Result<()> {
    let mut servers = Servers::start()?;
    servers.lookup = None;
    let mut a = relayed(&servers, "agent-a", &PUBLIC)?;
    let mut b = relayed(&servers, "agent-b", &PUBLIC)?;
    let is_warned = |agent: &Agent| {
        anyhow::Ok(agent.json(&["info"])?.to_string().contains("pointer_unpublished"))
    };
    let code = info(&b.agent, "code")?;
    refuses(&a.agent, &["handshake", &code], "lookup server is unavailable")?;
    until("the agent warns", || is_warned(&a.agent))?;
    a.agent.json(&["handshake", &info(&b.agent, "ticket")?])?;
    approve(&a.agent, &b.agent)?;

    restart(&mut [(&mut a, &PUBLIC), (&mut b, &PUBLIC)])?;
    b.agent.wait_online()?;
    until("the agent warns", || is_warned(&b.agent))?;
    servers.start_lookup()?;
    reach(&a.agent, "agent-b")?;
    until("the warning ends", || Ok(!is_warned(&b.agent)?))?;
    b.agent.kill()?;
    refuses(&a.agent, &["handshake", &code], "this code does not answer")
}

fn clocks(_: &mut Notes) -> Result<()> {
    let mut clock = Clock::new().map_err(|why| Skip(why.to_owned()))?;
    let servers = Servers::start()?;
    let mut a = servers.machine(Behind(UdpBlocked), "agent-a")?;
    let mut b = servers.machine(Behind(UdpBlocked), "agent-b")?;
    for machine in [&mut a, &mut b] {
        machine.host.namespace().follow(&clock);
        machine.agent.start(&[], &PUBLIC)?;
    }
    let ticket = info(&b.agent, "ticket")?;
    let code = info(&b.agent, "code")?;
    // The ticket expires, then the stored records do.
    for day in [3, 6] {
        a.agent.stop()?;
        b.agent.stop()?;
        clock.step_to(day);
        a.agent.start(&[], &PUBLIC)?;
        b.agent.start(&[], &PUBLIC)?;
        if day == 3 {
            a.agent.json(&["handshake", &ticket])?;
            approve(&a.agent, &b.agent)?;
        }
        reach(&a.agent, "agent-b")?;
    }
    // For a host with the true time, the stored pointer is from the future.
    b.agent.kill()?;
    let (host, _routers) = servers.world.lab.host_at(Behind(UdpBlocked))?;
    let mut moved = b.agent.copied_to(&host)?;
    servers.configure(&moved)?;
    a.agent.kill()?;
    moved.start(&[], &PUBLIC)?;
    let caller = relayed(&servers, "caller", &PUBLIC)?;
    wait("the code works", || caller.agent.json(&["handshake", &code])).map(drop)
}

fn takeover(_: &mut Notes) -> Result<()> {
    let servers = Servers::start()?;
    let old = relayed(&servers, "worker", &PUBLIC)?;
    let code = info(&old.agent, "code")?;
    let mut witness = relayed(&servers, "witness", &PUBLIC)?;
    wait("the pointer is stored", || witness.agent.json(&["handshake", &code]))?;
    witness.agent.kill()?;
    let (host, _routers) = servers.world.lab.host_at(Behind(UdpBlocked))?;
    let mut new = old.agent.copied_to(&host)?;
    servers.configure(&new)?;
    new.start(&[], &["--relay", "public", "--takeover"])?;
    until("the old instance stands by", || Ok(old.agent.json(&["info"])?["superseded"] == true))?;
    let caller = relayed(&servers, "caller", &PUBLIC)?;
    wait("the code works", || caller.agent.json(&["handshake", &code]))?;
    approve(&caller.agent, &new).map(drop)
}

fn silence(notes: &mut Notes) -> Result<()> {
    let servers = Servers::start()?;
    let mut quiet = servers.machine(Public, "quiet")?;
    quiet.host.namespace().nft(CAPTURE)?;
    quiet.agent.start(&[], &[])?;
    let other = relayed(&servers, "other", &PUBLIC)?;
    let code = info(&other.agent, "code")?;
    refuses(&quiet.agent, &["handshake", &code], "--relay public")?;
    refuses(&quiet.agent, &["handshake", &info(&other.agent, "ticket")?], "--relay public")?;
    quiet.agent.json(&["fleet", "create", "lab"])?;
    invite(&quiet.agent, "worker")?;
    for command in [&["doctor"][..], &["netcheck"], &["ping", "other", "-c", "1"]] {
        quiet.agent.run(command)?;
    }
    quiet.agent.stop()?;
    let without = quiet.host.namespace().counted("seen")?;
    quiet.agent.start(&[], &PUBLIC)?;
    let with = quiet.host.namespace().counted("seen")?;
    notes.add(format!("packets and DNS queries: {without} without the flag, {with} with it"));
    ensure!(without == 0 && with > 0, "{without} packets without the flag, {with} with it");

    // Nor does the stored record of a trusted peer lead there once the flag is gone.
    wait("the code works", || quiet.agent.json(&["handshake", &code]))?;
    approve(&quiet.agent, &other.agent)?;
    quiet.agent.stop()?;
    quiet.host.namespace().nft(COUNT_CONNECTIONS)?;
    quiet.agent.start(&[], &[])?;
    quiet.agent.failure(&["ping", "other", "-c", "1"])?;
    let opened = quiet.host.namespace().counted("opened")?;
    ensure!(opened == 0, "{opened} connections without the flag");
    Ok(())
}
