//! The members on one network lose their only relay, reboot, and go on calling each other.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::nat::Nat::PortRestricted;
use homing_nat_lab::topology::Router;
use homing_testing::daemon::MULTICAST_DNS;
use homing_testing::web::{Client, Server};
use serde_json::Value;

use crate::harness::{Notes, Scenario};
use crate::members::{Caller, EXPOSE_WEB, invite, serve, wait};
use crate::subnet::in_parallel;
use crate::world::{Machine, World, ms};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::ten_members_lose_their_relay_and_all_get_new_addresses",
        needs_binary: true,
        run: with_multicast,
    },
    Scenario {
        name: "timed::ten_members_lose_their_relay_and_have_no_multicast",
        needs_binary: true,
        run: without_multicast,
    },
    Scenario {
        name: "timed::the_calls_that_find_the_only_relay_silent_succeed",
        needs_binary: true,
        run: silent_relay,
    },
    Scenario {
        name: "idle_members_start_no_work_when_their_relay_is_lost",
        needs_binary: true,
        run: idle_outage,
    },
    Scenario {
        name: "a_member_that_moves_in_an_outage_is_found",
        needs_binary: true,
        run: move_in_outage,
    },
    Scenario {
        name: "an_idle_administrator_hands_a_removal_to_a_stand_in",
        needs_binary: true,
        run: removal_in_outage,
    },
    Scenario {
        name: "a_call_by_tag_that_fails_in_an_outage_names_the_relay",
        needs_binary: true,
        run: tag_in_outage,
    },
];

const MEMBERS: usize = 10;
/// From the reboot until every member has called every other.
const LIMIT: Duration = Duration::from_secs(15);

/// A member with a web server and a tag of its own.
struct Member {
    caller: Caller,
    _server: Server,
}

impl Member {
    /// Starts a member. Without an administrator, it creates the fleet.
    fn start(
        world: &World,
        router: &Router,
        name: &str,
        admin: Option<&Agent>,
        multicast: bool,
    ) -> Result<Self> {
        let host = world.lab.host(router.lan())?;
        let mut agent = Agent::new(&host, name)?;
        agent.variables.push((MULTICAST_DNS, multicast.to_string().into()));
        if let Some(admin) = admin {
            let token = invite(admin, &format!("role-{name}"))?;
            agent.start(&[], &[EXPOSE_WEB, ["--join", token.as_str()]].concat())?;
        } else {
            agent.start(&world.all_relays(), &EXPOSE_WEB)?;
            agent.json(&["fleet", "create", "lab"])?;
        }
        let machine = Machine { agent, host, routers: Vec::new() };
        Ok(Self { _server: serve(&machine, name)?, caller: Caller::on(machine)? })
    }

    fn agent(&self) -> &Agent {
        self.caller.agent()
    }

    fn switch_off(&mut self) -> Result<()> {
        self.caller.machine.agent.kill()
    }

    fn boot(&mut self) -> Result<()> {
        self.caller.machine.agent.spawn(&[], &EXPOSE_WEB)
    }
}

fn get(client: &mut Client, target: &str) -> Result<String, String> {
    client.get(&format!("/@{target}/web/work"))
}

fn reach(client: &mut Client, target: &str) -> Result<()> {
    wait(&format!("a call reaches {target}"), || get(client, target)).map(drop)
}

fn with_multicast(notes: &mut Notes) -> Result<()> {
    story(notes, true, MEMBERS)
}

/// Some addresses have to stay, because nothing else can bring the first two members together.
fn without_multicast(notes: &mut Notes) -> Result<()> {
    story(notes, false, 3)
}

fn story(notes: &mut Notes, multicast: bool, readdressed: usize) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let admin = Member::start(&world, &router, "m0", None, multicast)?;
    let join = |name: &str| Member::start(&world, &router, name, Some(admin.agent()), multicast);
    let mut members: Vec<_> =
        (1..MEMBERS).map(|n| join(&format!("m{n}"))).collect::<Result<_>>()?;
    let mut removed = [join("early")?, join("late")?];
    for member in &removed {
        reach(&mut member.caller.client(), "m9")?;
    }
    removed[0].switch_off()?;
    admin.agent().json(&["fleet", "remove", "early"])?;
    world.relays[0].kill();
    reach(&mut admin.caller.client(), "m1")?;

    // Neither side of this pair hears of the second removal before the reboot.
    removed[1].switch_off()?;
    members.insert(0, admin);
    members[MEMBERS - 1].switch_off()?;
    members[0].agent().json(&["fleet", "remove", "late"])?;
    for member in &members[1..MEMBERS - 1] {
        wait("the removal spreads", || {
            let said = member.agent().run(&["ping", "late.lab", "-c", "1"]);
            said.is_ok_and(|said| said.stderr.contains("removed"))
        })?;
    }
    members[..MEMBERS - 1].iter_mut().try_for_each(Member::switch_off)?;
    for member in &mut members[..readdressed] {
        member.caller.machine.host.readdress()?;
    }
    removed.iter_mut().chain(&mut members).try_for_each(Member::boot)?;

    let took = call_all(&members, &removed)?;
    notes.add(format!("every pair had called, by name and by tag, after {}", ms(took)));
    ensure!(took < LIMIT, "the calls took {}", ms(took));
    for command in ["status", "doctor"] {
        wait("a member says that it can be reached", || {
            let said = members[1].agent().run(&[command]);
            said.is_ok_and(|said| said.stdout.contains("only directly"))
        })?;
    }
    Ok(())
}

/// Nothing tells the idle members, so the first calls have to find out. None of them is repeated.
fn silent_relay(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let admin = Member::start(&world, &router, "m0", None, false)?;
    let join = |n| Member::start(&world, &router, &format!("m{n}"), Some(admin.agent()), false);
    let members: Vec<_> = (1..=MEMBERS).map(join).collect::<Result<_>>()?;
    // The relay takes a moment to tell each member where the stand-ins are.
    std::thread::sleep(Duration::from_secs(1));
    world.relay_hosts[0].cable(false)?;

    // The last to join knows only the stand-ins.
    let (caller, began) = (members[MEMBERS - 1].agent(), Instant::now());
    in_parallel(1..MEMBERS, |n| {
        caller.json(&["ping", &format!("m{n}.lab"), "-c", "1", "--timeout", "20s"]).map(drop)
    })?;
    notes.add(format!("the slowest call took {}", ms(began.elapsed())));
    Ok(())
}

/// Only the caller, the host and the stand-ins have anything to do with a first call in an outage.
fn idle_outage(_: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let admin = Member::start(&world, &router, "m0", None, false)?;
    let join = |n| Member::start(&world, &router, &format!("m{n}"), Some(admin.agent()), false);
    let members: Vec<_> = (1..MEMBERS).map(join).collect::<Result<_>>()?;
    let [.., bystander, caller, _] = &members[..] else { bail!("too few members") };
    for member in &members {
        wait("the relay names the members that have run longest", || {
            let said = member.agent().run(&["status"]);
            said.is_ok_and(|it| it.stdout.contains("relay of lab: m0, m1, m2, m3, m4\n"))
        })?;
    }

    // A member that has just joined still has links to the stand-ins.
    let is_unlinked = |status: &Value| {
        let mut peers = status["peers"].as_array().into_iter().flatten();
        peers.all(|peer| peer["path"]["kind"] != "direct")
    };
    wait("the links of the join have closed", || {
        bystander.agent().json(&["status"]).is_ok_and(|status| is_unlinked(&status))
    })?;

    // This is long enough for any member to notice, and to dial others if it were going to.
    world.relays[0].kill();
    std::thread::sleep(Duration::from_secs(10));
    reach(&mut caller.caller.client(), "tag:role-m9")?;
    let status = bystander.agent().json(&["status"])?;
    ensure!(is_unlinked(&status), "{status}");
    Ok(())
}

/// Starts an administrator and two members, all of them idle, and kills their relay.
fn three_without_relay(world: &mut World, router: &Router) -> Result<[Member; 3]> {
    let admin = Member::start(world, router, "m0", None, false)?;
    let join = |name| Member::start(world, router, name, Some(admin.agent()), false);
    let (first, second) = (join("m1")?, join("m2")?);
    let members = [admin, first, second];
    for member in &members {
        wait("the relay names its stand-ins", || {
            let said = member.agent().run(&["status"]);
            said.is_ok_and(|it| it.stdout.contains("relay of lab: m0, m1, m2\n"))
        })?;
    }
    world.relays[0].kill();
    Ok(members)
}

/// After the second move, the measurement of the address fails just as after the first.
fn move_in_outage(_: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let [admin, mut mover, other] = three_without_relay(&mut world, &router)?;
    for caller in [&admin, &other] {
        mover.caller.machine.host.readdress()?;
        reach(&mut caller.caller.client(), "m1.lab")?;
    }
    Ok(())
}

/// A laptop is closed as soon as the command has ended.
fn removal_in_outage(_: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let [admin, _first, _second] = three_without_relay(&mut world, &router)?;
    let change = admin.agent().json(&["fleet", "remove", "m2"])?;
    ensure!(change["confirmed_by"].as_u64() > Some(0), "{change}");
    Ok(())
}

fn tag_in_outage(_: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let router = world.lab.router(PortRestricted, world.lab.public())?;
    let [admin, worker, _other] = three_without_relay(&mut world, &router)?;
    worker.caller.machine.host.cable(false)?;
    let Err(error) = get(&mut admin.caller.client(), "tag:role-m1") else { bail!("it answered") };
    ensure!(error.contains("no relay answers"), "{error}");
    Ok(())
}

/// Has every member call every other, while the removed ones keep trying. Returns the time taken.
fn call_all(members: &[Member], removed: &[Member]) -> Result<Duration> {
    let booted = Instant::now();
    let callers = members.iter().map(|member| member.caller.client()).enumerate();
    let outsiders: Vec<_> = removed.iter().map(|member| member.caller.client()).collect();
    let call = |(from, mut client): (usize, Client)| -> Result<()> {
        for to in (1..MEMBERS).map(|step| (from + step) % MEMBERS) {
            let mut targets = vec![format!("m{to}")];
            // The administrator has no tag. Half of the others are called by theirs first.
            if to > 0 {
                targets.insert((from + to) % 2, format!("tag:role-m{to}"));
            }
            targets.iter().try_for_each(|target| reach(&mut client, target))?;
        }
        Ok(())
    };
    let stay_out = |mut client: Client| -> Result<()> {
        while booted.elapsed() < LIMIT {
            ensure!(get(&mut client, "m9").is_err(), "a removed member was let in");
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let refused = scope.spawn(|| in_parallel(outsiders.into_iter(), stay_out));
        in_parallel(callers, call)?;
        let took = booted.elapsed();
        refused.join().unwrap().map(|()| took)
    })
}
