//! A DHT whose nodes all have addresses in one public /24.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::topology::Lab;
use homing_testing::exec;

use crate::harness::{Notes, Scenario};
use crate::relays::ticket;
use crate::world::{ms, until};

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "timed::one_subnet_of_25_survives_losing_12",
    needs_binary: true,
    run: one_subnet,
}];

const AGENTS: usize = 25;
const KILLED: usize = 12;
/// From the start of the last daemon until every routing table is complete.
const CONTACTS_LIMIT: Duration = Duration::from_secs(20);
/// From the kill until every survivor has resolved all the others. Both limits allow for a debug
/// build on a busy machine; the scenario prints the actual times.
const RESOLVE_LIMIT: Duration = Duration::from_secs(15);

fn one_subnet(notes: &mut Notes) -> Result<()> {
    let lab = Lab::new()?;
    let host = lab.host(lab.public())?;
    let (mut agents, mut join) = (Vec::new(), None::<String>);
    // Add the addresses first: each one is a network change for every running daemon.
    let addresses: Vec<_> = (0..AGENTS).map(|_| host.extra_address()).collect::<Result<_>>()?;
    for (n, address) in addresses.iter().enumerate() {
        let mut agent = Agent::new(&host, &format!("agent-{n}"))?;
        let listen = format!("{address}:4000");
        let mut arguments = vec!["--listen", &listen];
        arguments.extend(join.iter().flat_map(|ticket| ["--peer", ticket.as_str()]));
        agent.start(&[], &arguments)?;
        if join.is_none() {
            join = Some(ticket(&agent)?);
        }
        agents.push(agent);
    }
    let started = Instant::now();
    for agent in &agents {
        until(&format!("{} knows all the others", agent.name()), || {
            let stats = query(agent, &["dht", "stats"])?;
            Ok(stats["contacts"].as_u64().context("contacts")? == AGENTS as u64 - 1)
        })?;
    }
    let took = started.elapsed();
    notes.add(format!("{} contacts each after {}", AGENTS - 1, ms(took)));
    ensure!(took < CONTACTS_LIMIT, "filling the tables took {}", ms(took));

    let survivors = agents.split_off(KILLED);
    let ids: Vec<String> = survivors.iter().map(Agent::node_id).collect::<Result<_>>()?;
    let killed = Instant::now();
    in_parallel(agents.iter_mut(), Agent::kill)?;
    in_parallel(survivors.iter().zip(&ids), |(agent, own)| {
        let mut others = ids.iter().filter(|id| *id != own);
        others.try_for_each(|id| query(agent, &["resolve", id, "--timeout", "5s"]).map(drop))
    })?;
    let took = killed.elapsed();
    notes.add(format!("{KILLED} killed: all survivors resolved each other after {}", ms(took)));
    ensure!(took < RESOLVE_LIMIT, "resolving took {}", ms(took));

    // `resolve` may answer from its cache; looking up a name always queries the network.
    in_parallel(survivors.iter().zip(survivors.iter().cycle().skip(1)), |(agent, next)| {
        let found = agent.json(&["dht", "lookup", next.name(), "--timeout", "10s"])?;
        ensure!(found["values"][0].is_object(), "{} is not in the DHT: {found}", next.name());
        Ok(())
    })?;
    notes.add(format!("uncached lookups took another {}", ms(killed.elapsed() - took)));
    Ok(())
}

fn query(agent: &Agent, arguments: &[&str]) -> Result<serde_json::Value> {
    let command = agent.command_outside(&[arguments, &["--json"]].concat());
    Ok(serde_json::from_str(&exec::must(command, "")?)?)
}

pub(crate) fn in_parallel<T: Send>(
    items: impl Iterator<Item = T>,
    job: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let job = &job;
    thread::scope(|scope| {
        let threads: Vec<_> = items.map(|item| scope.spawn(move || job(item))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })
}
