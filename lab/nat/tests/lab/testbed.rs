//! Two members with a direct path, a relay and a workload, on a network that can be impaired.

use anyhow::Result;
use homing_nat_lab::impair::{Effect, Impairment, Impairments, Packets, Site};
use homing_nat_lab::ipv6::Families;
use homing_nat_lab::nat::Nat::PortRestricted;
use homing_nat_lab::topology::Place::{Behind, Public};
use homing_nat_lab::topology::Router;

use crate::members::{invite, wait};
use crate::workload::Workload;
use crate::world::{Machine, World, metric, until, until_direct};

/// Where the two members are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Layout {
    /// Both are behind NATs, so all streams stay on QUIC.
    TwoNats,
    /// Only the caller is behind a NAT, so the transfer has a lane.
    OneNat,
    /// Both are public and have IPv4 and IPv6, as the relay does. The transfer has a lane.
    DualStack,
}

/// A part of the network between the caller A, the host B and the relay.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Span {
    AToB,
    BToA,
    AAndB,
    AAndRelay,
    BAndRelay,
    RelayToB,
    FromA,
    Everywhere,
}

/// Fields drop in order: processes before their namespaces.
pub(crate) struct Testbed {
    pub(crate) work: Workload,
    pub(crate) a: Machine,
    pub(crate) b: Machine,
    impairments: Impairments,
    pub(crate) world: World,
}

impl Testbed {
    pub(crate) fn start(layout: Layout) -> Result<Self> {
        let world = match layout {
            Layout::DualStack => World::with_both_families()?,
            Layout::TwoNats | Layout::OneNat => World::with_relays(1)?,
        };
        let machine = |place, name| match layout {
            Layout::DualStack => world.machine_speaking(Families::Both, name),
            Layout::TwoNats | Layout::OneNat => world.machine(place, name),
        };
        let has_lane = layout != Layout::TwoNats;
        let mut a = machine(Behind(PortRestricted), "agent-a")?;
        let mut b = machine(if has_lane { Public } else { Behind(PortRestricted) }, "agent-b")?;
        for host in [&a.host, &b.host, &world.relay_hosts[0]] {
            host.send_single_packets()?;
        }
        a.agent.start(&world.all_relays(), &[])?;
        a.agent.json(&["fleet", "create", "lab"])?;
        b.agent.start(&[], &["--join", &invite(&a.agent, "worker")?])?;
        wait("the host answers", || a.agent.json(&["ping", "agent-b", "-c", "1"]))?;
        until_direct(&a.agent, "agent-b")?;
        let work = Workload::start(&a, &b)?;
        if has_lane {
            until("the transfer has a lane", || Ok(metric(&a.agent, "tcp_lanes")? > 0))?;
        }
        let impairments = Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"));
        Ok(Self { work, a, b, impairments, world })
    }

    pub(crate) fn impair(
        &mut self,
        span: Span,
        packets: Packets,
        effect: Effect,
    ) -> Result<Impairment> {
        let a = &site(&self.a);
        let b = &site(&self.b);
        let relay = &self.world.relay_hosts[0].site();
        let routes = match span {
            Span::AToB => vec![[a, b]],
            Span::BToA => vec![[b, a]],
            Span::AAndB => vec![[a, b], [b, a]],
            Span::AAndRelay => vec![[a, relay], [relay, a]],
            Span::BAndRelay => vec![[b, relay], [relay, b]],
            Span::RelayToB => vec![[relay, b]],
            Span::FromA => vec![[a, b], [a, relay]],
            Span::Everywhere => {
                vec![[a, b], [b, a], [a, relay], [relay, a], [b, relay], [relay, b]]
            }
        };
        self.impairments.add(&routes, packets, effect)
    }

    pub(crate) fn heal(&self, impairment: Impairment) -> Result<()> {
        self.impairments.remove(impairment)
    }

    /// Makes the routers of both members forget their connections.
    pub(crate) fn flush_nats(&self) -> Result<()> {
        self.a.routers.iter().chain(&self.b.routers).try_for_each(Router::flush)
    }
}

fn site(machine: &Machine) -> Site {
    machine.routers.last().map_or_else(|| machine.host.site(), Router::site)
}
