//! Takes an assistant's session through a laptop's day. Whenever the network is usable again, the
//! very next tool call must answer in time, in the same session.

mod assistant;

use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::{PortRestricted, Symmetric};
use homing_nat_lab::topology::Lab;
use homing_nat_lab::topology::Place::Behind;
use homing_testing::WAIT_LIMIT;
use homing_testing::clock::{Clock, wake};

use self::assistant::Assistant;
use crate::harness::{Notes, Scenario, Skip, side_by_side};
use crate::members::{GATEWAY, invite, sockets, wait};
use crate::public::MCP_SERVER;
use crate::world::{Machine, World, introduce, ms, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "timed::an_assistant_works_through_a_laptops_day",
    needs_binary: true,
    run: days,
}];

const CALL_LIMIT: Duration = Duration::from_secs(3);
const NIGHT: Duration = Duration::from_secs(9 * 3_600);
/// Longer than a peer keeps a silent connection.
const BREAK: Duration = Duration::from_secs(180);
/// Longer than a peer keeps a silent path.
const NAP: Duration = Duration::from_secs(60);
/// The real time in which a daemon notices a silent peer or a moved clock.
const SETTLING: Duration = Duration::from_secs(6);
/// How long Wi-Fi takes to connect after the lid has opened.
const ASSOCIATION: Duration = Duration::from_secs(2);
const SIGN_IN: Duration = Duration::from_secs(20);
const DOWNLOAD: Duration = Duration::from_secs(6);
/// Longer than iroh keeps a silent relayed path.
const RELAY_OUTAGE: Duration = Duration::from_secs(45);

/// Fields drop in order: processes before their namespaces and their clocks.
struct Day {
    assistant: Assistant,
    laptop: Machine,
    desktop: Machine,
    world: World,
    laptop_clock: Clock,
    world_clock: Clock,
    slowest: Duration,
}

fn days(notes: &mut Notes) -> Result<()> {
    clock()?;
    side_by_side(
        notes,
        &[
            ("members", &|notes| Day::begin(as_members)?.run(notes)),
            ("handshake", &|notes| Day::begin(by_handshake)?.run(notes)),
            ("one path, portal", &|notes| with_one_path(notes, Day::sign_in_behind_a_firewall)),
            ("one path, no punch", &|notes| with_one_path(notes, Day::move_behind_a_symmetric_nat)),
        ],
    )
}

/// Changes the network after an outage of the relay has left the connection only its direct path.
fn with_one_path(notes: &mut Notes, change: fn(&mut Day) -> Result<()>) -> Result<()> {
    // Only a dialler closes its paths, and between members that could be either side.
    let mut day = Day::begin(by_handshake)?;
    day.world.relays[0].kill();
    sleep(RELAY_OUTAGE);
    day.world.relays[0].restart()?;
    sleep(SETTLING);
    change(&mut day)?;
    day.call(notes, "losing every path")?;
    ensure!(day.slowest < CALL_LIMIT, "the call took {}", ms(day.slowest));
    Ok(())
}

fn clock() -> Result<Clock> {
    Ok(Clock::new().map_err(|reason| Skip(reason.to_owned()))?)
}

fn as_members(_: &World, laptop: &Agent, desktop: &mut Agent) -> Result<()> {
    laptop.json(&["fleet", "create", "lab"])?;
    desktop.start(&[], &["--join", &invite(laptop, "desktop")?])
}

fn by_handshake(world: &World, laptop: &Agent, desktop: &mut Agent) -> Result<()> {
    desktop.start(&world.all_relays(), &[])?;
    introduce(laptop, desktop).map(drop)
}

impl Day {
    fn begin(pair: fn(&World, &Agent, &mut Agent) -> Result<()>) -> Result<Self> {
        let (laptop_clock, world_clock) = (clock()?, clock()?);
        let lab = Lab::new()?;
        let host = lab.host(lab.public())?;
        host.namespace().follow(&world_clock);
        let world = World { relays: vec![Relay::start(&host)?], relay_hosts: vec![host], lab };
        let mut laptop = world.machine(Behind(PortRestricted), "laptop")?;
        let mut desktop = world.machine(Behind(PortRestricted), "desktop")?;
        laptop.host.namespace().follow(&laptop_clock);
        desktop.host.namespace().follow(&world_clock);
        laptop.agent.start(&world.all_relays(), &[])?;
        pair(&world, &laptop.agent, &mut desktop.agent)?;
        let server = ["env", "-u", "LD_PRELOAD", "python3", MCP_SERVER, "sessions", "echo"];
        let exposed = desktop.agent.run(&[&["mcp", "expose", "--"][..], &server[..]].concat())?;
        ensure!(exposed.ok(), "{}", exposed.stderr);
        wait("the desktop answers", || laptop.agent.json(&["ping", "desktop", "-c", "1"]))?;
        until_direct(&laptop.agent, "desktop")?;
        let mut assistant = Assistant::start(&laptop.agent)?;
        assistant.call()?;
        let slowest = Duration::ZERO;
        Ok(Self { assistant, laptop, desktop, world, laptop_clock, world_clock, slowest })
    }

    fn run(mut self, notes: &mut Notes) -> Result<()> {
        self.close_lid(&[NAP])?;
        self.call(notes, "a nap")?;
        self.close_lid(&[NAP, BREAK, NIGHT])?;
        self.call(notes, "a night")?;
        let portal = self.world.lab.host(self.world.lab.public())?;
        let tls_server = Relay::start(&portal)?;
        self.sign_in_at_a_hotel(portal.address())?;
        self.call(notes, "a portal with a certificate of its own")?;
        drop(tls_server);
        self.sign_in_behind_a_firewall()?;
        self.call(notes, "a portal that drops packets")?;
        let vpn = self.world.lab.router(Symmetric, self.world.lab.public())?;
        self.laptop.host.connect_vpn(vpn.lan())?;
        self.call(notes, "joining a VPN")?;
        sleep(SETTLING);
        self.laptop.host.disconnect_vpn()?;
        self.call(notes, "leaving the VPN")?;
        self.cancel_a_slow_download()?;
        self.call(notes, "a cancelled download")?;
        ensure!(self.slowest < CALL_LIMIT, "the slowest call took {}", ms(self.slowest));
        Ok(())
    }

    fn call(&mut self, notes: &mut Notes, event: &str) -> Result<()> {
        let began = Instant::now();
        self.assistant.call().with_context(|| format!("after {event}"))?;
        let took = began.elapsed();
        notes.add(format!("after {event}: {}", ms(took)));
        self.slowest = self.slowest.max(took);
        Ok(())
    }

    /// Suspends the laptop. The others act on their timeouts after each of the `stages`.
    fn close_lid(&mut self, stages: &[Duration]) -> Result<()> {
        sleep(ASSOCIATION);
        self.laptop.host.cable(false)?;
        self.laptop.agent.suspend(true)?;
        sleep(SETTLING);
        for stage in stages {
            self.laptop_clock.suspend_for(*stage);
            self.world_clock.run_for(*stage);
            wake(self.world.relays[0].home());
            wake(self.desktop.agent.home());
            sleep(SETTLING);
        }
        self.laptop.routers[0].flush()?;
        self.laptop.agent.suspend(false)?;
        sleep(ASSOCIATION);
        self.laptop.host.cable(true)
    }

    /// Nothing tells the laptop when the portal begins to let it pass.
    fn sign_in_at_a_hotel(&mut self, portal: Ipv4Addr) -> Result<()> {
        let hotel = self.world.lab.router(PortRestricted, self.world.lab.public())?;
        hotel.divert_to_portal(portal)?;
        self.laptop.host.move_to(hotel.lan())?;
        sleep(SIGN_IN);
        hotel.sign_in()?;
        self.laptop.routers = vec![hotel];
        Ok(())
    }

    fn sign_in_behind_a_firewall(&mut self) -> Result<()> {
        let firewall = self.world.lab.router(PortRestricted, self.world.lab.public())?;
        self.sign_in_at_a_hotel(firewall.wan())
    }

    fn move_behind_a_symmetric_nat(&mut self) -> Result<()> {
        let router = self.world.lab.router(Symmetric, self.world.lab.public())?;
        self.laptop.host.move_to(router.lan())?;
        self.laptop.routers = vec![router];
        sleep(ASSOCIATION);
        Ok(())
    }

    fn cancel_a_slow_download(&self) -> Result<()> {
        let site = tempfile::Builder::new().prefix("site").tempdir()?;
        File::create(site.path().join("big"))?.set_len(200 << 20)?;
        let folder = site.path().to_str().context("path")?;
        self.desktop.agent.json(&["expose", folder, "--name", "site"])?;
        self.desktop.host.send_single_packets()?;
        self.desktop.routers[0].limit_uplink("2mbit")?;
        let mut socket = sockets(&self.laptop)?.connect(GATEWAY)?;
        socket.set_read_timeout(Some(WAIT_LIMIT))?;
        write!(socket, "GET /@desktop/site/big HTTP/1.1\r\nHost: {GATEWAY}\r\n\r\n")?;
        let began = Instant::now();
        while began.elapsed() < DOWNLOAD {
            socket.read_exact(&mut [0; 8_192]).context("downloading")?;
        }
        Ok(())
    }
}
