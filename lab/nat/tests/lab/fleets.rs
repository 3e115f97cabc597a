//! Tests relay failures with ten members and default settings. Two agents hide these faults, because
//! they have too little background traffic to fill a queue.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Lines, Relay};
use homing_nat_lab::nat::Nat::Symmetric;
use homing_nat_lab::topology::Place::Public;
use homing_nat_lab::topology::Router;
use homing_testing::{WAIT_LIMIT, within};
use serde_json::Value;

use crate::harness::{Notes, Scenario};
use crate::workload::{PAUSE_LIMIT, Workload};
use crate::world::{Machine, World, ms, status, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::ten_members_connect_after_one_of_two_relays_is_killed",
        needs_binary: true,
        run: one_relay_killed,
    },
    Scenario {
        name: "timed::ten_members_connect_after_one_of_two_relays_freezes",
        needs_binary: true,
        run: one_relay_frozen,
    },
    Scenario {
        name: "timed::ten_members_connect_when_the_only_relay_returns",
        needs_binary: true,
        run: only_relay_returns,
    },
    Scenario {
        name: "timed::one_of_ten_members_is_locked_out_and_returns_with_a_new_token",
        needs_binary: true,
        run: lockout,
    },
];

/// The number of members behind each of the two routers.
const SIDE: usize = 5;

/// Twice the promised 3 s, which leaves room for a dozen debug builds on a slow machine.
const CONNECT_LIMIT: Duration = Duration::from_secs(6);

/// When new pairs connect after a relay's death: at the promised time, and once queues have filled.
const WAVES: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(8)];

/// Long enough for an unbounded backoff to exceed [`CONNECT_LIMIT`].
const OUTAGE: Duration = Duration::from_secs(20);

/// Two groups of members behind symmetric NATs, so that all traffic between them needs a relay.
struct Fleet {
    callers: Vec<Machine>,
    servers: Vec<Machine>,
    admin: Machine,
    routers: [Router; 2],
}

impl Fleet {
    /// Creates a fleet on all of the world's relays.
    fn start(world: &World) -> Result<Self> {
        let admin = world.running(Public, "admin")?;
        admin.agent.json(&["fleet", "create", "lab"])?;
        Self::join(world, admin)
    }

    /// Starts the members of `admin`'s fleet, which learn their relays from the token.
    fn join(world: &World, admin: Machine) -> Result<Self> {
        let token = text(&invite(&admin.agent)?, "token")?;
        let router = || world.lab.router(Symmetric, world.lab.public());
        let routers = [router()?, router()?];
        let side = |router: &Router, name: &str| -> Result<Vec<Machine>> {
            (0..SIDE).map(|i| member(world, router, &format!("{name}-{i}"), &token)).collect()
        };
        let (callers, servers) = (side(&routers[0], "caller")?, side(&routers[1], "server")?);
        for machine in callers.iter().chain(&servers) {
            machine.agent.wait_online()?;
        }
        until("every member is listed", || {
            let listed = admin.agent.json(&["fleet", "members"])?;
            Ok(listed["members"].as_array().context("members")?.len() > 2 * SIDE)
        })?;
        Ok(Self { callers, servers, admin, routers })
    }

    /// Connects each caller to the server `shift` places further on, all at once. Each shift gives
    /// pairs that have never talked. Returns the time that the slowest took.
    fn connect_pairs(&self, shift: usize) -> Result<Duration> {
        let started = Instant::now();
        thread::scope(|scope| {
            let mut calls = Vec::new();
            for (i, caller) in self.callers.iter().enumerate() {
                let (caller, server) = (&caller.agent, &self.servers[(i + shift) % SIDE].agent);
                calls.push(scope.spawn(move || reach(caller, server)));
            }
            calls.into_iter().try_for_each(|call| call.join().unwrap())
        })?;
        Ok(started.elapsed())
    }

    /// Starts a workload between two members that no scenario pairs otherwise.
    fn workload(&self) -> Result<Workload> {
        let caller = &self.callers[1];
        let server = &self.servers[0];
        reach(&caller.agent, &server.agent)?;
        Workload::start_behind(caller, server, &self.routers[1..])
    }

    /// Sends 5 MB/s from the first caller to the first server until the result is dropped.
    fn bulk_stream(&self) -> Result<[Lines; 4]> {
        let (caller, server) = (&self.callers[0].agent, &self.servers[0].agent);
        reach(caller, server)?;
        let probe = env!("CARGO_BIN_EXE_lab-probe");
        let mut digest = server.program(probe);
        digest.args(["digest", "127.0.0.1:9000"]);
        let digest = Lines::serve(digest)?;
        let listener = Lines::listen(server, &["bulk", "--to", "9000"])?;
        let forward = ["forward", "0", "server-0.lab:bulk", "-o", "name"];
        let forward = Lines::start(caller.command(&forward))?;
        let (_, place) = forward.next(WAIT_LIMIT).context("`forward` printed no address")?;
        let mut pour = caller.program(probe);
        pour.args(["pour", &place, "1000000000"]);
        let pour = Lines::start(pour)?;
        until("a megabyte has arrived", || {
            let (_, count) = digest.next(WAIT_LIMIT).context("the stream carries nothing")?;
            Ok(digest.so_far().pop().map_or(count, |(_, last)| last).parse::<u64>()? > 1_000_000)
        })?;
        Ok([pour, forward, listener, digest])
    }
}

fn one_relay_killed(notes: &mut Notes) -> Result<()> {
    one_relay_dies(notes, |relay| {
        relay.kill();
        Ok(())
    })
}

fn one_relay_frozen(notes: &mut Notes) -> Result<()> {
    one_relay_dies(notes, |relay| relay.freeze())
}

/// Ends the relay that carries a bulk stream, whose packets must not hold up the other relay's.
fn one_relay_dies(notes: &mut Notes, end: fn(&mut Relay) -> Result<()>) -> Result<()> {
    let mut world = World::with_relays(2)?;
    let fleet = Fleet::start(&world)?;
    let work = fleet.workload()?;
    let _stream = fleet.bulk_stream()?;
    let seen = status(&fleet.callers[0].agent, &fleet.servers[0].agent.node_id()?)?;
    let remote = text(&seen["path"], "remote")?;
    let used = world.relays.iter_mut().find(|relay| relay.url().contains(&remote));
    end(used.with_context(|| format!("no relay is {remote}: {seen}"))?)?;
    let ended = Instant::now();
    for (shift, wave) in (1..).zip(WAVES) {
        thread::sleep(wave.saturating_sub(ended.elapsed()));
        check(notes, &format!("new pairs after {wave:?}"), fleet.connect_pairs(shift)?)?;
    }
    work.finish_within(notes, PAUSE_LIMIT)
}

fn only_relay_returns(notes: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let fleet = Fleet::start(&world)?;
    let work = fleet.workload()?;
    world.relays[0].kill();
    thread::sleep(OUTAGE);
    world.relays[0].restart()?;
    check(notes, "new pairs after the relay's start", fleet.connect_pairs(0)?)?;
    work.finish_within(notes, OUTAGE + CONNECT_LIMIT)
}

fn lockout(notes: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(0)?;
    let mut admin = world.running(Public, "admin")?;
    admin.agent.json(&["fleet", "create", "lab"])?;
    let id = text(&admin.agent.json(&["fleet", "show"])?, "id")?;
    let relay_host = world.lab.host(world.lab.public())?;
    world.relays.push(Relay::start_for(&relay_host, &id)?);
    admin.agent.stop()?;
    admin.agent.start(&world.all_relays(), &[])?;
    let fleet = Fleet::join(&world, admin)?;
    let work = fleet.workload()?;
    let admin = &fleet.admin.agent;

    // Revoking an invitation ends a membership without the race that a short lifetime would add.
    let old = invite(admin)?;
    let router = world.lab.router(Symmetric, world.lab.public())?;
    let outcast = member(&world, &router, "outcast", &text(&old, "token")?)?;
    reach(admin, &outcast.agent)?;
    admin.json(&["fleet", "revoke", &text(&old, "id")?, "--yes"])?;
    until("the relay turns the member away", || {
        let info = outcast.agent.json(&["info"])?;
        let relays = info["relays"].as_array().context("relays")?;
        Ok(relays.iter().all(|relay| relay["connected"] == false))
    })?;
    let token = text(&invite(admin)?, "token")?;
    thread::sleep(OUTAGE);

    let started = Instant::now();
    outcast.agent.json(&["fleet", "join", &token])?;
    reach(&fleet.callers[0].agent, &outcast.agent)?;
    reach(&outcast.agent, &fleet.servers[0].agent)?;
    check(notes, "calls in both directions after the new token", started.elapsed())?;
    work.finish_within(notes, PAUSE_LIMIT)
}

fn invite(admin: &Agent) -> Result<Value> {
    admin.json(&["fleet", "invite", "lab", "--tag", "worker"])
}

/// Starts a member behind `router` without waiting for it.
fn member(world: &World, router: &Router, name: &str, token: &str) -> Result<Machine> {
    let host = world.lab.host(router.lan())?;
    let mut agent = Agent::new(&host, name)?;
    agent.spawn(&[], &["--join", token])?;
    Ok(Machine { agent, host, routers: Vec::new() })
}

/// Pings a member by name until it answers.
fn reach(caller: &Agent, server: &Agent) -> Result<()> {
    let name = format!("{}.lab", server.name());
    let ping = || caller.json(&["ping", &name, "-c", "1", "--timeout", "3s"]);
    let answer = within(WAIT_LIMIT, &format!("{} reaches {name}", caller.name()), ping);
    answer.map(drop).map_err(anyhow::Error::msg)
}

fn check(notes: &mut Notes, what: &str, took: Duration) -> Result<()> {
    notes.add(format!("{what}: {}", ms(took)));
    ensure!(took < CONNECT_LIMIT, "{what} took {}", ms(took));
    Ok(())
}

fn text(object: &Value, field: &str) -> Result<String> {
    object[field].as_str().map(str::to_owned).with_context(|| format!("{field} in {object}"))
}
