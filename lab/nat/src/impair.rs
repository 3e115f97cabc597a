//! Drops, throttles and delays packets on the public network.
//!
//! The rules sit on the ports of the public bridge, so hosts see no error and no change to their
//! interfaces or routes. Each impairment has its own table, so they combine and end independently.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;
use homing_testing::namespace::Namespace;

use crate::agent::Lines;
use crate::ipv6::ipv6_of;
use crate::topology::Lab;

/// Where a host or a router is attached to the public network.
#[derive(Clone, Debug)]
pub struct Site {
    pub(crate) port: String,
    pub(crate) address: Ipv4Addr,
}

/// The packets that an impairment applies to. Neighbour discovery always passes.
#[derive(Clone, Copy, Debug)]
pub enum Packets {
    /// TCP and UDP.
    All,
    /// All UDP packets.
    Udp,
    /// TCP, except from and to this port.
    TcpExcept(u16),
    /// TCP and UDP over IPv4.
    Ipv4,
    /// TCP and UDP over IPv6.
    Ipv6,
}

/// What happens to those packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// They vanish.
    Drop,
    /// TCP is answered with a reset.
    Reset,
    /// This percentage vanishes.
    Loss(u8),
    /// What exceeds this many kilobytes a second vanishes.
    Throttle(u32),
    /// Packets of more than this many bytes vanish, without ICMP.
    Mtu(u16),
    /// They arrive this much later. Of several delays, only one applies to a packet.
    Delay(Duration),
}

/// An impairment that lasts until it is passed to [`Impairments::remove`].
#[derive(Debug)]
pub struct Impairment {
    table: String,
}

/// The impairments of one lab. Operations fail if `ip` or `nft` does.
#[derive(Debug)]
pub struct Impairments {
    /// A delay line outlasts its impairment, so that the packets in it still arrive.
    delay_lines: BTreeMap<String, Lines>,
    namespace: Namespace,
    probe: &'static str,
    added: usize,
}

impl Impairments {
    /// Starts without impairments. `probe` is the path of `lab-probe`.
    #[must_use]
    pub fn new(lab: &Lab, probe: &'static str) -> Self {
        let namespace = lab.public().namespace().clone();
        Self { delay_lines: BTreeMap::new(), namespace, probe, added: 0 }
    }

    /// Impairs what the first site of each route sends to the second.
    pub fn add(
        &mut self,
        routes: &[[&Site; 2]],
        packets: Packets,
        effect: Effect,
    ) -> Result<Impairment> {
        let rule = format!("{} {}", packets.expression(), self.statement(effect)?);
        // A delayed packet passes no further rule, so delays come last.
        let priority = u8::from(matches!(effect, Effect::Delay(_)));
        let mut chains = String::new();
        for (number, [from, to]) in routes.iter().enumerate() {
            let hook = format!("type filter hook ingress device {} priority {priority}", from.port);
            let mut rules = String::new();
            if !matches!(packets, Packets::Ipv4) {
                rules += &format!("ip6 daddr {} {rule}\n", ipv6_of(to.address));
            }
            if !matches!(packets, Packets::Ipv6) {
                rules += &format!("ip daddr {} {rule}\n", to.address);
            }
            chains += &format!("chain route{number} {{ {hook};\n{rules}}}\n");
        }
        self.added += 1;
        let table = format!("table netdev impairment{}", self.added);
        self.namespace.nft(&format!("{table} {{\n{chains}}}\n"))?;
        Ok(Impairment { table })
    }

    /// Ends an impairment.
    pub fn remove(&self, impairment: Impairment) -> Result<()> {
        self.namespace.nft(&format!("delete {}\n", impairment.table)).map(drop)
    }

    fn statement(&mut self, effect: Effect) -> Result<String> {
        Ok(match effect {
            Effect::Drop => "drop".to_owned(),
            Effect::Reset => "reject with tcp reset".to_owned(),
            Effect::Loss(percent) => format!("numgen random mod 100 < {percent} drop"),
            Effect::Throttle(rate) => format!("limit rate over {rate} kbytes/second drop"),
            Effect::Mtu(bytes) => format!("meta length > {bytes} drop"),
            Effect::Delay(delay) => format!("fwd to {}", self.delay_line(delay)?),
        })
    }

    /// Returns the name of a device that passes frames to the bridge after `delay`.
    fn delay_line(&mut self, delay: Duration) -> Result<String> {
        let milliseconds = delay.as_millis().to_string();
        let device = format!("delay{milliseconds}");
        if !self.delay_lines.contains_key(&device) {
            let mut command = self.namespace.command(self.probe);
            command.args(["delay", &device, &milliseconds]);
            self.delay_lines.insert(device.clone(), Lines::serve(command)?);
            // Frames must not come back to a delay line, or they would circle for ever.
            self.namespace.ip(&format!(
                "link set {device} txqueuelen 10000 master public up\n\
                 link set {device} type bridge_slave learning off flood off isolated on"
            ))?;
        }
        Ok(device)
    }
}

impl Packets {
    fn expression(self) -> String {
        match self {
            Self::All | Self::Ipv4 | Self::Ipv6 => "meta l4proto { tcp, udp }".to_owned(),
            Self::Udp => "meta l4proto udp".to_owned(),
            Self::TcpExcept(port) => format!("tcp sport != {port} tcp dport != {port}"),
        }
    }
}
