//! The sockets for multicast DNS, which share port 5353 with other agents and the system's responder.
//!
//! A unicast packet reaches only one socket of a shared port (RFC 6762 §15.1). So a lasting socket is
//! bound to the group's address, where it takes none from the others and hears only the local link.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use socket2::{Domain, Socket, Type};
use tokio::net::UdpSocket;

/// RFC 6762 §3.
const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
/// RFC 6762 §11.
const HOPS: u32 = 255;
/// The oldest interfaces are used, because containers' bridges come after the real ones.
const INTERFACES_MAX: usize = 64;

/// One IP version on one network interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Interface {
    index: u32,
    address: IpAddr,
}

impl Interface {
    /// Lists those on a local network, or the one with the address `only`.
    pub(super) fn list(only: Option<IpAddr>) -> Vec<Self> {
        let all = getifaddrs().into_iter().flatten().filter_map(|entry| Self::of(&entry));
        let mut all: Vec<_> = all.filter(|it| only.is_none_or(|ip| ip == it.address)).collect();
        all.sort_unstable();
        all.dedup_by_key(|it| (it.index, it.address.is_ipv4()));
        all.truncate(INTERFACES_MAX);
        all
    }

    fn of(entry: &InterfaceAddress) -> Option<Self> {
        let needed = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_MULTICAST;
        let excluded = InterfaceFlags::IFF_LOOPBACK | InterfaceFlags::IFF_POINTOPOINT;
        if !entry.flags.contains(needed) || entry.flags.intersects(excluded) {
            return None;
        }
        let address = entry.address.as_ref()?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        // Each port of a bridge has a link-local address, and peers cannot dial one.
        let v6 = address.as_sockaddr_in6().filter(|it| !it.ip().is_unicast_link_local());
        let address = v4.or(v6.map(|it| IpAddr::V6(it.ip())))?;
        Some(Self { index: if_nametoindex(entry.interface_name.as_str()).ok()?, address })
    }

    pub(super) fn listen(self) -> io::Result<UdpSocket> {
        let socket = bind_shared(self.group())?;
        if let IpAddr::V4(address) = self.address {
            // Otherwise each socket gets the packets of every interface.
            #[cfg(target_os = "linux")]
            socket.set_multicast_all_v4(false)?;
            socket.join_multicast_v4(&GROUP_V4, &address)?;
        } else {
            socket.join_multicast_v6(&GROUP_V6, self.index)?;
        }
        UdpSocket::from_std(socket.into())
    }

    /// Sends from a brief socket, because not every system can send from the group's address.
    pub(super) fn send(self, packet: &[u8]) -> io::Result<()> {
        let socket = if let IpAddr::V4(address) = self.address {
            let socket = bind_shared((Ipv4Addr::UNSPECIFIED, PORT).into())?;
            socket.set_multicast_if_v4(&address)?;
            socket.set_multicast_ttl_v4(HOPS)?;
            socket
        } else {
            let socket = bind_shared((Ipv6Addr::UNSPECIFIED, PORT).into())?;
            socket.set_multicast_if_v6(self.index)?;
            socket.set_multicast_hops_v6(HOPS)?;
            socket
        };
        socket.send_to(packet, &self.group().into()).map(drop)
    }

    fn group(self) -> SocketAddr {
        match self.address {
            IpAddr::V4(_) => (GROUP_V4, PORT).into(),
            IpAddr::V6(_) => SocketAddrV6::new(GROUP_V6, PORT, 0, self.index).into(),
        }
    }
}

fn bind_shared(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
