//! A router with one veth pair and one network namespace for each host.
//!
//! Hosts are routed rather than bridged, have permanent neighbour entries and no IPv6. Their
//! counters therefore show only the daemon's own traffic, and a thousand hosts do not overflow the
//! neighbour table that all namespaces share.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_testing::exec;
use homing_testing::namespace::{Namespace, PrivateRun};

use super::script::Script;

/// Each link has only two ends, so all links can use the same hardware addresses.
const ROUTER_MAC: &str = "02:00:00:00:00:01";
const HOST_MAC: &str = "02:00:00:00:00:02";
/// The number of /30 networks in a /16.
const HOSTS_MAX: u16 = 16_384;
const NO_IPV6: &str = "f=/proc/sys/net/ipv6/conf/default/disable_ipv6; [ ! -e $f ] || echo 1 > $f";

/// The namespace of this process, as a router.
pub struct Network {
    scratch: PathBuf,
    run: PrivateRun,
    hosts: AtomicU16,
}

#[derive(Clone)]
pub struct Host {
    /// The name of its port on the router and its home.
    pub name: String,
    pub address: Ipv4Addr,
    pub namespace: Namespace,
}

/// Bytes on a host's interface, including Ethernet headers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
}

impl Network {
    /// Sets up the router. The process must have network and mount namespaces of its own.
    pub fn new(scratch: PathBuf) -> Result<Self> {
        let forward = "echo 1 > /proc/sys/net/ipv4/ip_forward";
        shell(&format!("ip link set lo up; {NO_IPV6}; {forward}"))?;
        Ok(Self { scratch, run: PrivateRun::mount()?, hosts: AtomicU16::new(0) })
    }

    /// Returns the directory for the hosts' homes.
    pub fn scratch(&self) -> &Path {
        &self.scratch
    }

    /// Delays every packet between hosts that are added later, until the result is dropped.
    ///
    /// Not every kernel has netem, so packets take a detour into the device `near` and out of
    /// `far`. The route to it goes away with the script.
    pub fn delay(&self, one_way: Duration) -> Result<Script> {
        shell("for c in all default; do echo 0 > /proc/sys/net/ipv4/conf/$c/rp_filter; done")?;
        let seconds = one_way.as_secs_f64().to_string();
        let link = Script::start("bench/tunnels/ends.py", &["link", &seconds, "0"])?;
        shell(
            "for _ in $(seq 100); do ip link show far 2>&1 && break; sleep 0.1; done
            ip link set far up
            ip link set near up
            ip route add default dev near table 100
            ip rule add table 100
            ip rule add iif far table main",
        )?;
        Ok(link)
    }

    /// Adds a host with an address that has never been used.
    pub fn host(&self) -> Result<Host> {
        let number = self.hosts.fetch_add(1, Ordering::Relaxed);
        ensure!(number < HOSTS_MAX, "the network is limited to {HOSTS_MAX} hosts");
        // Consecutive hosts are in different /24 networks, because the DHT limits each of those.
        let [high, low] = number.to_be_bytes();
        let [gateway, address] = [1, 2].map(|end| Ipv4Addr::new(198, 18, low, 4 * high + end));
        let name = format!("host{number}");
        let namespace = self.run.namespace(&name)?;
        shell(&format!(
            "ip -batch - <<END
link add {name} address {ROUTER_MAC} type veth peer name eth0 address {HOST_MAC} netns {}
address add {gateway}/30 dev {name}
link set {name} up
neighbour add {address} lladdr {HOST_MAC} dev {name} nud permanent
END",
            namespace.name()
        ))?;
        // Showing a link makes recent kernels notice its carrier at once, not within a second.
        namespace.ip(&format!(
            "address add {address}/30 dev eth0
link set eth0 up
neighbour add {gateway} lladdr {ROUTER_MAC} dev eth0 nud permanent
route add default via {gateway}
link show dev eth0"
        ))?;
        shell(&format!("ip link show dev {name}"))?;
        Ok(Host { name, address, namespace })
    }
}

/// Returns the traffic of every host, by its name.
pub fn traffic() -> Result<BTreeMap<String, Traffic>> {
    Ok(std::fs::read_to_string("/proc/net/dev")?.lines().filter_map(parse_port).collect())
}

/// Parses a line of the router's `/proc/net/dev`. What the port receives, the host has sent.
fn parse_port(line: &str) -> Option<(String, Traffic)> {
    let (name, counters) = line.split_once(':')?;
    let counter = |index| counters.split_whitespace().nth(index)?.parse().ok();
    Some((name.trim().to_owned(), Traffic { sent: counter(0)?, received: counter(8)? }))
}

fn shell(script: &str) -> Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]);
    exec::must(shell, "").map(drop).context("setting up the network")
}
