//! Builds a small internet of nested routers and hosts. Operations fail if `ip` or `nft` does.
//!
//! ```text
//! public 198.18.0.0/16 ──┬── host                          public
//!                        ├── router ── 192.168.R.0/24 ── host       home NAT
//!                        └── router ── 100.64.R.0/24 ── router ── 192.168.S.0/24 ── host   CGNAT
//! ```
//! A [`Segment`] is a bridge in its router's namespace, and hosts attach by veth. Every host has a
//! default route, without which iroh waits 5 s after a network change. Addresses are never reused,
//! which avoids stale neighbour caches.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::rc::Rc;

use anyhow::{Result, bail};
use homing_testing::namespace::Namespace;
use homing_testing::{WAIT_LIMIT, exec, within};

use crate::impair::Site;
use crate::nat::Nat;

/// A host's position in the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// On the public network.
    Public,
    /// Behind one router.
    Behind(Nat),
    /// Behind a port-restricted home router behind a carrier's router of this flavour.
    Carrier(Nat),
}

/// One scenario's network. Dropping it removes every namespace, even during a panic.
#[derive(Debug)]
pub struct Lab {
    public: Segment,
    names: Rc<Cell<u32>>,
}

/// One IP network: a bridge, a gateway address, and hosts 10, 11, … in it.
#[derive(Clone, Debug)]
pub struct Segment {
    namespace: Namespace,
    bridge: &'static str,
    network: [u8; 2],
    third: u8,
    prefix_len: u8,
    next_host: Rc<Cell<u32>>,
    names: Rc<Cell<u32>>,
}

/// A NAT router: `wan` in its parent segment, `lan` its own.
#[derive(Debug)]
pub struct Router {
    uplink: Attachment,
    lan: Segment,
}

/// A machine with one interface.
#[derive(Debug)]
pub struct Host {
    uplink: Attachment,
}

/// One end of a cable, and where the other end is plugged in.
#[derive(Debug)]
struct Attachment {
    namespace: Namespace,
    device: &'static str,
    address: Ipv4Addr,
    segment: Segment,
    port: String,
}

impl Lab {
    /// Creates an empty public network.
    pub fn new() -> Result<Self> {
        let names = Rc::new(Cell::new(0));
        let namespace = Namespace::create(&label(&names, "inet"))?;
        let public = Segment::create(namespace, "public", [198, 18], 0, 16, &names)?;
        Ok(Self { public, names })
    }

    /// Returns the public network.
    #[must_use]
    pub fn public(&self) -> &Segment {
        &self.public
    }

    /// Adds a router to `parent`.
    pub fn router(&self, nat: Nat, parent: &Segment) -> Result<Router> {
        self.router_with(nat, parent, [192, 168], self.fresh_network())
    }

    /// Adds a router whose LAN is always 192.168.1.0/24, so hosts behind different ones share an
    /// address.
    pub fn common_router(&self, nat: Nat) -> Result<Router> {
        self.router_with(nat, &self.public, [192, 168], 1)
    }

    /// Adds a carrier's router, which uses shared address space inside.
    pub fn carrier(&self, nat: Nat) -> Result<Router> {
        self.router_with(nat, &self.public, [100, 64], self.fresh_network())
    }

    /// Returns an unused subnet number.
    fn fresh_network(&self) -> u8 {
        2 + u8::try_from(self.names.get() % 250).expect("below 250")
    }

    fn router_with(
        &self,
        nat: Nat,
        parent: &Segment,
        inside: [u8; 2],
        third: u8,
    ) -> Result<Router> {
        let namespace = Namespace::create(&label(&self.names, &nat.to_string()))?;
        let uplink = Attachment::plug(namespace.clone(), "wan", parent)?;
        let lan = Segment::create(namespace.clone(), "lan", inside, third, 24, &self.names)?;
        namespace.nft(&nat.rules())?;
        Ok(Router { uplink, lan })
    }

    /// Adds a host to `segment`.
    pub fn host(&self, segment: &Segment) -> Result<Host> {
        let namespace = Namespace::create(&label(&self.names, "host"))?;
        Ok(Host { uplink: Attachment::plug(namespace, "eth0", segment)? })
    }

    /// Adds a host and the routers it needs, nearest first.
    pub fn host_at(&self, place: Place) -> Result<(Host, Vec<Router>)> {
        let routers = match place {
            Place::Public => vec![],
            Place::Behind(nat) => vec![self.router(nat, &self.public)?],
            Place::Carrier(nat) => {
                let carrier = self.carrier(nat)?;
                vec![self.router(Nat::PortRestricted, carrier.lan())?, carrier]
            }
        };
        let segment = routers.first().map_or(&self.public, Router::lan);
        Ok((self.host(segment)?, routers))
    }
}

impl Segment {
    fn create(
        namespace: Namespace,
        bridge: &'static str,
        network: [u8; 2],
        third: u8,
        prefix_len: u8,
        names: &Rc<Cell<u32>>,
    ) -> Result<Self> {
        let next_host = Rc::new(Cell::new(10));
        let names = Rc::clone(names);
        let segment = Self { namespace, bridge, network, third, prefix_len, next_host, names };
        segment.namespace.ip(&format!(
            "link add {bridge} type bridge mcast_snooping 0\n\
             address add {}/{prefix_len} dev {bridge}\nlink set {bridge} up",
            segment.gateway()
        ))?;
        Ok(segment)
    }

    /// Returns the router's namespace.
    pub(crate) fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Returns the router's address in it.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        let [a, b] = self.network;
        Ipv4Addr::new(a, b, self.third, 1)
    }

    /// Allocates an address that has never been used.
    fn fresh_address(&self) -> Ipv4Addr {
        let host = self.next_host.get();
        self.next_host.set(host + 1);
        let [a, b] = self.network;
        Ipv4Addr::new(a, b, self.third, u8::try_from(host).expect("at most 245 hosts per segment"))
    }
}

impl Attachment {
    fn plug(namespace: Namespace, device: &'static str, segment: &Segment) -> Result<Self> {
        let address = segment.fresh_address();
        let port = label(&segment.names, "port");
        let attachment = Self { namespace, device, address, segment: segment.clone(), port };
        attachment.wire()?;
        Ok(attachment)
    }

    /// Creates and configures the veth pair.
    fn wire(&self) -> Result<()> {
        let Self { namespace, device, address, segment, port } = self;
        let (inside, outside) = (namespace.name(), segment.namespace.name());
        let mut link = Command::new("ip");
        link.args(["link", "add", device, "netns", inside, "type", "veth"]);
        link.args(["peer", "name", port, "netns", outside]);
        exec::must(link, "")?;
        let (bridge, len, gateway) = (segment.bridge, segment.prefix_len, segment.gateway());
        segment.namespace.ip(&format!("link set {port} master {bridge}\nlink set {port} up"))?;
        namespace.ip(&format!(
            "link set {device} up\naddress add {address}/{len} dev {device}\n\
             route replace default via {gateway} dev {device}"
        ))
    }

    /// Switches to a new address in the same network, like a new DHCP lease.
    fn readdress(&mut self) -> Result<()> {
        let new = self.segment.fresh_address();
        self.replace_address(new)?;
        self.address = new;
        Ok(())
    }

    fn site(&self) -> Site {
        Site { port: self.port.clone(), address: self.address }
    }

    /// Deletes the address, which makes the kernel drop its NAT mappings, and adds `new`.
    fn replace_address(&self, new: Ipv4Addr) -> Result<()> {
        let Self { device, address: old, .. } = self;
        let len = self.segment.prefix_len;
        self.namespace.ip(&format!(
            "address delete {old}/{len} dev {device}\naddress add {new}/{len} dev {device}\n\
             route replace default via {} dev {device}",
            self.segment.gateway()
        ))
    }
}

impl Router {
    /// Returns the internal network.
    #[must_use]
    pub fn lan(&self) -> &Segment {
        &self.lan
    }

    /// Returns the external address.
    #[must_use]
    pub fn wan(&self) -> Ipv4Addr {
        self.uplink.address
    }

    /// Sends traffic for `other` through the gateway, as if the two were on different networks.
    pub fn route_via_gateway(&self, other: &Self) -> Result<()> {
        let Attachment { namespace, segment, .. } = &self.uplink;
        segment.namespace.nft(
            "table ip routed { chain out { type filter hook output priority 0; icmp type redirect drop; }; }\n",
        )?;
        namespace.ip(&format!("route add {} via {}", other.wan(), segment.gateway()))
    }

    /// Returns the site of a router that is on the public network.
    #[must_use]
    pub fn site(&self) -> Site {
        self.uplink.site()
    }

    /// Forwards one TCP port to `inside`, and returns the external address that leads there.
    pub fn forward_port(&self, inside: SocketAddr) -> Result<SocketAddr> {
        let port = inside.port();
        self.uplink.namespace.nft(&format!(
            "add rule ip lab inbound iifname wan tcp dport {port} dnat to {inside}\n\
             add rule ip lab forward tcp dport {port} ct status dnat accept\n"
        ))?;
        Ok((self.wan(), port).into())
    }

    /// Maps a new external address to a host, as a cloud does, and returns it. The host's security
    /// group admits one UDP port, or none.
    pub fn map_address(&self, host: &Host, port: Option<u16>) -> Result<Ipv4Addr> {
        let Attachment { namespace, device, segment, .. } = &self.uplink;
        let (outside, inside) = (segment.fresh_address(), host.address());
        namespace.ip(&format!("address add {outside}/{} dev {device}", segment.prefix_len))?;
        let admit =
            |port| format!("add rule ip lab forward ip daddr {inside} udp dport {port} accept");
        namespace.nft(&format!(
            "add rule ip lab inbound ip daddr {outside} dnat to {inside}\n\
             insert rule ip lab outbound ip saddr {inside} oifname wan snat to {outside}\n\
             insert rule ip lab outbound ip saddr {inside} ct status dnat snat to {outside}\n{}\n",
            port.map_or_default(admit)
        ))?;
        Ok(outside)
    }

    /// Maps one UDP port of the router's present address to the same port of `host`. The mapping has
    /// no state, so none of it survives [`Self::rebind`], after which this has to be called again.
    pub fn open_port(&self, host: &Host, port: u16) -> Result<()> {
        let (outside, inside) = (self.wan(), host.address());
        let rules = format!(
            "add table ip port
             flush table ip port
             table ip port {{
               chain arrive {{ type filter hook prerouting priority raw;
                 iifname wan ip daddr {outside} udp dport {port} notrack ip daddr set {inside}
                 iifname lan ip saddr {inside} udp sport {port} notrack
               }}
               chain leave {{ type filter hook postrouting priority 200;
                 oifname wan ip saddr {inside} udp sport {port} ip saddr set {outside}
               }}
             }}
             add rule ip lab forward ip daddr {inside} udp dport {port} accept\n"
        );
        self.uplink.namespace.nft(&rules).map(drop)
    }

    /// Switches forwarding off (`false`) or on again. The hosts inside notice neither.
    pub fn forward(&self, is_on: bool) -> Result<()> {
        let off =
            "table ip off { chain f { type filter hook forward priority -2; policy drop; }; }\n";
        self.uplink.namespace.nft(if is_on { "delete table ip off\n" } else { off }).map(drop)
    }

    /// Drops all mappings and keeps the external address, like a router that restarts.
    pub fn flush(&self) -> Result<()> {
        self.uplink.replace_address(self.wan())
    }

    /// Makes the router forget a TCP connection that has been idle for this many seconds.
    pub fn forget_tcp_after(&self, seconds: u64) -> Result<()> {
        let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
        let mut tee = self.uplink.namespace.command("tee");
        tee.arg(setting);
        exec::must(tee, &seconds.to_string()).map(drop)
    }

    /// Sends all TCP to a captive portal and drops the rest, until [`Self::sign_in`].
    pub fn divert_to_portal(&self, portal: Ipv4Addr) -> Result<()> {
        let rules = format!(
            "table ip portal {{
               chain divert {{ type nat hook prerouting priority -110; iifname lan meta l4proto tcp dnat to {portal}; }}
               chain block {{ type filter hook forward priority -1; iifname lan ip daddr != {portal} drop; }}
             }}\n"
        );
        self.uplink.namespace.nft(&rules).map(drop)
    }

    /// Lets the hosts pass the portal.
    pub fn sign_in(&self) -> Result<()> {
        self.uplink.namespace.nft("delete table ip portal\n").map(drop)
    }

    /// Limits what the router sends to a `rate` such as `2mbit`, with a modem's queue.
    pub fn limit_uplink(&self, rate: &str) -> Result<()> {
        let mut tc = self.uplink.namespace.command("tc");
        tc.args(["qdisc", "replace", "dev", self.uplink.device, "root", "tbf", "rate", rate]);
        tc.args(["burst", "6000", "latency", "200ms"]);
        exec::must(tc, "").map(drop)
    }

    /// Changes the external address and drops all mappings, without notifying the hosts inside.
    pub fn rebind(&mut self) -> Result<()> {
        self.uplink.readdress()
    }

    /// Exchanges the external addresses of two routers on one segment. The others there notice that
    /// once they [forget their neighbours](Self::forget_neighbours).
    pub fn swap_addresses(&mut self, other: &mut Self) -> Result<()> {
        self.uplink.replace_address(other.wan())?;
        other.uplink.replace_address(self.wan())?;
        std::mem::swap(&mut self.uplink.address, &mut other.uplink.address);
        Ok(())
    }

    /// Empties the router's ARP cache.
    pub fn forget_neighbours(&self) -> Result<()> {
        self.uplink.namespace.ip("neighbour flush all")
    }
}

impl Host {
    /// Returns the namespace to run programs in.
    #[must_use]
    pub fn namespace(&self) -> &Namespace {
        &self.uplink.namespace
    }

    /// Returns the host's address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.uplink.address
    }

    /// Returns the site of a host that is on the public network.
    #[must_use]
    pub fn site(&self) -> Site {
        self.uplink.site()
    }

    /// Turns off segmentation offload, with which a filter would see many packets as one.
    pub fn send_single_packets(&self) -> Result<()> {
        self.namespace().ip(&format!("link set {} gso_max_segs 1", self.uplink.device))
    }

    /// Adds an address to the host's interface.
    pub fn extra_address(&self) -> Result<Ipv4Addr> {
        let extra = self.uplink.segment.fresh_address();
        let (device, len) = (self.uplink.device, self.uplink.segment.prefix_len);
        self.namespace().ip(&format!("address add {extra}/{len} dev {device}"))?;
        Ok(extra)
    }

    /// Gives the host a new address in the same network.
    pub fn readdress(&mut self) -> Result<()> {
        self.uplink.readdress()
    }

    /// Moves the running host to another network.
    pub fn move_to(&mut self, segment: &Segment) -> Result<()> {
        self.namespace().ip(&format!("link delete {}", self.uplink.device))?;
        self.uplink = Attachment::plug(self.namespace().clone(), self.uplink.device, segment)?;
        Ok(())
    }

    /// Adds an interface in `segment` that takes over the default route, as a VPN's tunnel does.
    pub fn connect_vpn(&self, segment: &Segment) -> Result<()> {
        Attachment::plug(self.namespace().clone(), "vpn0", segment)?;
        self.namespace().ip("link set vpn0 mtu 1380")
    }

    /// Removes that interface, and restores the default route.
    pub fn disconnect_vpn(&self) -> Result<()> {
        let gateway = self.uplink.segment.gateway();
        self.namespace().ip(&format!("link delete vpn0\nroute replace default via {gateway}"))
    }

    /// Unplugs (`false`) or reconnects the far end of the cable, keeping addresses and routes.
    ///
    /// A reconnected cable carries packets when this returns. Left alone, the kernel would take up
    /// to a second to notice the carrier, and up to another to repeat an ARP request.
    pub fn cable(&self, plugged: bool) -> Result<()> {
        let Attachment { namespace, device, address, segment, port } = &self.uplink;
        if !plugged {
            return segment.namespace.ip(&format!("link set {port} down"));
        }
        segment.namespace.ip(&format!("link set {port} up"))?;
        wait_for_carrier(&segment.namespace, port)?;
        let host = wait_for_carrier(namespace, device)?;
        let (bridge, gateway) = (segment.bridge, segment.gateway());
        let router = wait_for_carrier(&segment.namespace, bridge)?;
        let entry =
            |ip, mac, dev| format!("neighbour replace {ip} lladdr {mac} dev {dev} nud stale");
        segment.namespace.ip(&entry(*address, host, bridge))?;
        namespace.ip(&entry(gateway, router, device))
    }
}

/// Waits until an interface has a carrier, and returns its hardware address.
fn wait_for_carrier(namespace: &Namespace, device: &str) -> Result<String> {
    let address = || {
        let mut show = namespace.command("ip");
        show.args(["-brief", "link", "show", device]);
        match exec::must(show, "")?.split_whitespace().collect::<Vec<_>>()[..] {
            [_, "UP", address, ..] => Ok(address.to_owned()),
            ref other => bail!("{other:?}"),
        }
    };
    within(WAIT_LIMIT, "the carrier returns", address).map_err(anyhow::Error::msg)
}

/// Returns a name unique in this lab, at most 15 bytes when the kind is short.
fn label(names: &Rc<Cell<u32>>, kind: &str) -> String {
    names.set(names.get() + 1);
    format!("{kind}{}", names.get())
}
