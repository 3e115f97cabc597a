//! Tells the addresses of container networks from those at which other hosts reach this one.
//!
//! Each runtime names its interfaces differently, but they come in series such as `br-1f0c` and
//! `br-77a2`, and the host is their gateway.

use std::collections::BTreeMap;
use std::net::IpAddr;

use nix::sys::socket::SockaddrStorage;

/// How much an address looks like that of a container network. The least suspect sorts first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Likeness {
    /// The other addresses of the same kind in its series of interfaces.
    siblings: usize,
    /// Whether it is the first address of its subnet.
    is_gateway: bool,
}

impl Likeness {
    /// Returns whether both signs agree, so that even a public address is of little use.
    pub(crate) fn is_bridge(self) -> bool {
        self.is_gateway && self.siblings > 0
    }
}

/// Rates the addresses of this host's interfaces.
pub(crate) fn read() -> BTreeMap<IpAddr, Likeness> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    rate(interfaces.filter_map(|it| Some((it.interface_name, ip(it.address?)?, ip(it.netmask?)?))))
}

/// Rates addresses, which are given between their interface's name and their netmask.
pub(crate) fn rate(
    addresses: impl Iterator<Item = (String, IpAddr, IpAddr)>,
) -> BTreeMap<IpAddr, Likeness> {
    let mut kinds = BTreeMap::<(String, bool, bool), Vec<IpAddr>>::new();
    for (name, address, netmask) in addresses {
        let series = name.chars().take_while(char::is_ascii_alphabetic).collect();
        let is_gateway = bits(address) & !bits(netmask) == 1;
        kinds.entry((series, address.is_ipv4(), is_gateway)).or_default().push(address);
    }
    let mut rated = BTreeMap::new();
    for ((_, _, is_gateway), members) in kinds {
        let likeness = Likeness { siblings: members.len() - 1, is_gateway };
        rated.extend(members.into_iter().map(|address| (address, likeness)));
    }
    rated
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}
