//! The table in `docs/reference/paths.md`: a fleet's calls and removals after every change of address.
//!
//! Each cell has a fleet of its own, whose five members are on five networks. They have an open UDP
//! port, as in a cloud, except for one that is to get a new port from its home router. The callee is a
//! guest, and so never a stand-in, which would have links with all the others.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::{PortRestricted, Symmetric};
use homing_nat_lab::topology::{Host, Lab, Router};
use homing_testing::daemon::MULTICAST_DNS;
use homing_testing::web::Server;
use homing_testing::within;

use crate::harness::{Body, Notes, Scenario, side_by_side};
use crate::members::{Caller, EXPOSE_WEB, serve, wait};
use crate::world::Machine;

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::addresses_change_with_a_relay",
        needs_binary: true,
        run: |notes| column(notes, Setup::Relay),
    },
    Scenario {
        name: "timed::addresses_change_while_the_relay_is_down",
        needs_binary: true,
        run: |notes| column(notes, Setup::RelayDown),
    },
    Scenario {
        name: "timed::addresses_change_without_a_relay",
        needs_binary: true,
        run: |notes| column(notes, Setup::NoRelay),
    },
];

const PORT: u16 = 41_641;
const NAME: &str = "fleet.lab.test";
/// From the event until a call has succeeded.
const CALL_LIMIT: Duration = Duration::from_secs(15);
/// From a removal until the member is refused.
const REMOVAL_LIMIT: Duration = Duration::from_secs(10);
/// How long a router takes to boot. A round of stand-ins fails in that time.
const ROUTER_DELAY: Duration = Duration::from_secs(15);
/// The cells that run side by side.
const CELLS_AT_ONCE: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    Relay,
    RelayDown,
    NoRelay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    NewAddress(Role),
    NewNatPort(Role),
    /// Its host dies, and another starts with only its keys and the token.
    Replaced(Role),
    /// It boots before its router.
    LateRouter(Role),
    /// The callee and a bystander get each other's public address.
    Swap,
    AllNewAddresses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Founder,
    /// The member that the fleet's DNS name points at.
    Entry,
    Caller,
    Callee,
    /// The member that is removed.
    Leaver,
}

const ROLES: [Role; 5] = [Role::Founder, Role::Entry, Role::Caller, Role::Callee, Role::Leaver];

impl Role {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

impl Event {
    fn victim(self) -> Option<Role> {
        match self {
            Self::NewAddress(role)
            | Self::NewNatPort(role)
            | Self::Replaced(role)
            | Self::LateRouter(role) => Some(role),
            Self::Swap | Self::AllNewAddresses => None,
        }
    }
}

fn column(notes: &mut Notes, setup: Setup) -> Result<()> {
    let kinds = [Event::NewAddress, Event::NewNatPort, Event::Replaced, Event::LateRouter];
    let victims = [Role::Caller, Role::Callee, Role::Founder];
    let mut events: Vec<_> = kinds.into_iter().flat_map(|kind| victims.map(kind)).collect();
    events.push(Event::Swap);

    // Without the relay or a DNS name, nothing could tell any member where another one is.
    if setup != Setup::RelayDown {
        events.push(Event::AllNewAddresses);
    }

    let mut failures = Vec::new();
    for some in events.chunks(CELLS_AT_ONCE) {
        let cells = some.iter().map(|&event| {
            (format!("{event:?}"), move |notes: &mut Notes| cell(notes, setup, event))
        });
        let cells: Vec<_> = cells.collect();
        let cases: Vec<(&str, Body<'_>)> =
            cells.iter().map(|(name, body)| (name.as_str(), body as Body<'_>)).collect();
        failures.extend(side_by_side(notes, &cases).err().map(|error| error.to_string()));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn cell(notes: &mut Notes, setup: Setup, event: Event) -> Result<()> {
    let mut fleet = Fleet::start(setup, event)?;
    let callee = if event.victim() == Some(Role::Founder) { Role::Founder } else { Role::Callee };

    // A connection that began through the relay can send there for another 30 s when its caller
    // moves, which is a documented limit. So this caller's connection begins in the outage.
    if setup == Setup::RelayDown && event.victim() == Some(Role::Caller) {
        fleet.kill_relay()?;
    }

    // Links and stream connections exist before the event, and so can go stale.
    for role in [Role::Caller, Role::Leaver] {
        wait("the first call succeeds", || fleet.call(role, callee))?;
    }
    if setup == Setup::RelayDown {
        fleet.kill_relay()?;
    }

    fleet.undergo(event)?;
    let call = time(CALL_LIMIT, "a call succeeds", || fleet.call(Role::Caller, callee))?;

    // The member could not have been refused if it had not got through before.
    if !matches!(event, Event::NewNatPort(role) if role == callee && setup != Setup::Relay) {
        wait("the other member's call succeeds", || fleet.call(Role::Leaver, callee))?;
    }
    let founder = fleet.member(Role::Founder).agent();
    wait("the founder has its tag", || {
        let listed = founder.json(&["fleet", "list"])?;
        ensure!(listed["fleets"][0]["membership"]["tags"][0] == "admin", "{listed}");
        Ok(())
    })?;
    founder.json(&["fleet", "remove", &Role::Leaver.name(), "--yes"])?;
    let removal = time(REMOVAL_LIMIT, "the callee knows of the removal", || {
        let log = fleet.member(callee).agent().json(&["fleet", "show"])?;
        ensure!(log["removals"].as_array().is_some_and(|all| !all.is_empty()), "{log}");
        Ok(())
    })?;
    ensure!(fleet.call(Role::Leaver, callee).is_err(), "the removed member is served");

    notes.add(format!("call after {call:.1?}, refusal after {removal:.1?}"));
    Ok(())
}

/// Repeats `attempt` until it succeeds, and returns how long that took. It must not exceed `limit`.
fn time<T>(limit: Duration, what: &str, attempt: impl FnMut() -> Result<T>) -> Result<Duration> {
    let began = Instant::now();
    within(limit, what, attempt).map_err(anyhow::Error::msg)?;
    let took = began.elapsed();
    ensure!(took <= limit, "{what} only after {took:.1?}");
    Ok(took)
}

/// Fields drop in order: processes before their namespaces.
struct Fleet {
    /// In the order of [`ROLES`].
    members: Vec<Member>,
    relay: Option<(Relay, Host)>,
    lab: Lab,
    token: String,
}

struct Member {
    _server: Server,
    caller: Caller,
    is_open: bool,
}

impl Fleet {
    fn start(setup: Setup, event: Event) -> Result<Self> {
        let lab = Lab::new()?;
        let mut relay = None;
        if setup != Setup::NoRelay {
            let host = lab.host(lab.public())?;
            relay = Some((Relay::start(&host)?, host));
        }
        let members = ROLES.map(|role| Member::rent(&lab, role, event != Event::NewNatPort(role)));
        let members = members.into_iter().collect::<Result<_>>()?;
        let mut fleet = Self { members, relay, lab, token: String::new() };
        fleet.point_name_at_entry()?;

        let relays: Vec<_> = fleet.relay.iter().map(|(relay, _)| relay).collect();
        let founder = &mut fleet.members[Role::Founder as usize].caller.machine.agent;
        founder.start(&relays, &EXPOSE_WEB)?;
        founder.json(&["fleet", "create", "lab"])?;

        let token = fleet.invite(&[])?;
        let for_guests = fleet.invite(&["--expires", "1d"])?;
        for role in &ROLES[1..] {
            let token = if *role == Role::Callee { &for_guests } else { &token };
            fleet.members[*role as usize].join(token)?;
        }
        fleet.until_settled()?;

        // This one leads to the stand-ins too.
        fleet.token = fleet.invite(&[])?;
        Ok(fleet)
    }

    fn invite(&self, flags: &[&str]) -> Result<String> {
        let entry = format!("{NAME}:{PORT}");
        let mut arguments = [&["fleet", "invite", "lab"], flags].concat();
        if self.relay.is_none() {
            arguments.extend(["--peer", &entry]);
        }
        let invited = self.member(Role::Founder).agent().json(&arguments)?;
        invited["token"].as_str().map(str::to_owned).context("a token")
    }

    /// Waits until every member knows the stand-ins or, without a relay, its own public address.
    fn until_settled(&self) -> Result<()> {
        for member in &self.members {
            wait("the fleet has settled", || {
                if self.relay.is_some() {
                    let status = member.agent().json(&["status"])?;
                    let stand_ins = status["stand_ins"].as_array().map_or(0, Vec::len);
                    ensure!(stand_ins == ROLES.len() - 1, "{status}");
                } else if member.is_open {
                    let info = member.agent().json(&["info"])?;
                    ensure!(info["direct"][0] == format!("{}:{PORT}", member.public()), "{info}");
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn kill_relay(&mut self) -> Result<()> {
        self.relay.as_mut().context("a relay")?.0.kill();
        Ok(())
    }

    fn member(&self, role: Role) -> &Member {
        &self.members[role as usize]
    }

    fn call(&self, from: Role, to: Role) -> Result<String> {
        let mut client = self.member(from).caller.client();
        client.get(&format!("/@{}/web/work", to.name())).map_err(|error| anyhow!(error))
    }

    fn point_name_at_entry(&self) -> Result<()> {
        self.members.iter().try_for_each(|member| self.tell_name(member))
    }

    fn tell_name(&self, member: &Member) -> Result<()> {
        let line = format!("{} {NAME}\n", self.member(Role::Entry).public());
        member.caller.machine.host.namespace().hosts(&line)
    }

    fn undergo(&mut self, event: Event) -> Result<()> {
        match event {
            Event::NewAddress(role) => self.members[role as usize].get_new_address(),
            Event::NewNatPort(role) => self.member(role).router().flush(),
            Event::Replaced(role) => self.replace(role),
            Event::LateRouter(role) => self.members[role as usize].boot_before_router(),
            Event::Swap => self.swap(Role::Callee, Role::Entry),
            Event::AllNewAddresses => {
                self.members.iter_mut().try_for_each(Member::get_new_address)?;
                self.point_name_at_entry()
            }
        }
    }

    fn swap(&mut self, one: Role, other: Role) -> Result<()> {
        let [one, other] = self.members.get_disjoint_mut([one as usize, other as usize])?;
        one.caller.machine.routers[0].swap_addresses(&mut other.caller.machine.routers[0])?;
        for member in [one, other] {
            member.router().open_port(&member.caller.machine.host, PORT)?;
        }

        if let Some((_, host)) = &self.relay {
            host.namespace().ip("neighbour flush all")?;
        }
        self.members.iter().try_for_each(|member| member.router().forget_neighbours())?;
        self.point_name_at_entry()
    }

    fn replace(&mut self, role: Role) -> Result<()> {
        let mut next = Member::rent(&self.lab, role, true)?;
        self.tell_name(&next)?;

        let old = &mut self.members[role as usize];
        let backup = next.agent().home().join("keys.json").display().to_string();
        old.agent().json(&["key", "backup", &backup])?;
        next.agent().json(&["key", "restore", &backup])?;
        old.caller.machine.agent.kill()?;
        old.router().forward(false)?;

        next.join(&self.token)?;
        *old = next;
        Ok(())
    }
}

impl Member {
    /// Prepares a machine on a network of its own.
    fn rent(lab: &Lab, role: Role, is_open: bool) -> Result<Self> {
        let router = lab.router(if is_open { PortRestricted } else { Symmetric }, lab.public())?;
        let host = lab.host(router.lan())?;
        if is_open {
            router.open_port(&host, PORT)?;
        }
        host.namespace().hosts("")?;

        let mut agent = Agent::new(&host, &role.name())?;
        agent.variables.push((MULTICAST_DNS, "false".into()));
        agent.configure(&format!("listen = \"0.0.0.0:{PORT}\"\n"))?;
        let machine = Machine { agent, host, routers: vec![router] };
        Ok(Self { _server: serve(&machine, &role.name())?, caller: Caller::on(machine)?, is_open })
    }

    fn agent(&self) -> &Agent {
        self.caller.agent()
    }

    fn router(&self) -> &Router {
        &self.caller.machine.routers[0]
    }

    fn public(&self) -> Ipv4Addr {
        self.router().wan()
    }

    /// Starts the daemon, and waits until it answers. Its relay may be down.
    fn join(&mut self, token: &str) -> Result<()> {
        self.caller.machine.agent.spawn(&[], &[EXPOSE_WEB, ["--join", token]].concat())?;
        wait("the daemon answers", || self.agent().json(&["info"])).map(drop)
    }

    fn get_new_address(&mut self) -> Result<()> {
        let Machine { host, routers, .. } = &mut self.caller.machine;
        routers[0].rebind()?;
        routers[0].open_port(host, PORT)
    }

    fn boot_before_router(&mut self) -> Result<()> {
        self.caller.machine.agent.kill()?;
        self.router().forward(false)?;
        self.caller.machine.agent.spawn(&[], &EXPOSE_WEB)?;
        thread::sleep(ROUTER_DELAY);
        self.router().forward(true)
    }
}
