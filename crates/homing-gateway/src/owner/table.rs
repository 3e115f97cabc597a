//! Finds the owner of a TCP socket in a list: that of [`lsof`], or `/proc/net/tcp` and `tcp6`.
//!
//! ```text
//!   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
//!    3: 0100007F:D2F0 0100007F:1CFC 01 00000000:00000000 00:00000000 00000000  1000        0 51234 …
//! ```
//! Reading takes longer the more sockets are open. So one reading runs at a time, and it serves
//! every connection that arrived before it began.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

use super::lsof;
use crate::limits::OWNER_LOOKUPS_MAX;

/// The owners of open sockets, by their local and remote ends as the kernel writes them.
type Users = HashMap<[String; 2], u32>;

/// Where the list comes from.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Proc,
    /// Only the sockets that have this port at either end.
    Lsof {
        port: u16,
    },
}

/// The latest reading.
pub(crate) struct Table {
    source: Source,
    /// How many readings have begun.
    begun: AtomicU64,
    /// The number and result of the last one that ended.
    last: Mutex<(u64, Users)>,
}

impl Table {
    pub(super) fn new(source: Source) -> Self {
        Self { source, begun: AtomicU64::new(0), last: Mutex::default() }
    }

    /// Returns the user that owns the client's socket.
    pub(super) async fn user(&self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
        // An IPv4 connection from an IPv6 socket is listed in `tcp6`.
        let keys = [[client, server].map(key), [client, server].map(mapped).map(key)];
        for _ in 0..OWNER_LOOKUPS_MAX {
            // In an earlier reading, the same ports may still belong to another user's socket.
            let too_old = self.begun.load(Ordering::SeqCst);
            let mut last = self.last.lock().await;
            if last.0 <= too_old {
                let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
                let source = self.source;
                *last = (number, tokio::task::spawn_blocking(move || read(source)).await.ok()?);
            }
            if let Some(user) = keys.iter().find_map(|key| last.1.get(key)) {
                return Some(*user);
            }
        }
        None
    }
}

fn read(source: Source) -> Users {
    if let Source::Lsof { port } = source {
        return lsof::sockets(port).into_iter().map(|(ends, user)| (ends.map(key), user)).collect();
    }
    let text = |file| std::fs::read_to_string(file).unwrap_or_default();
    ["/proc/net/tcp", "/proc/net/tcp6"].map(text).concat().lines().filter_map(row).collect()
}

/// Lists the users of the open UDP sockets that can have sent from `client`.
pub(super) fn udp_users(client: SocketAddr) -> Vec<u32> {
    if !cfg!(target_os = "linux") {
        return lsof::udp_users(client.port());
    }
    let wildcards = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let wildcards = wildcards.map(|ip: IpAddr| SocketAddr::new(ip, client.port()));
    let keys = [client, mapped(client), wildcards[0], wildcards[1]].map(key);

    let text = |file| std::fs::read_to_string(file).unwrap_or_default();
    let table = ["/proc/net/udp", "/proc/net/udp6"].map(text).concat();
    let senders = table.lines().filter_map(row).filter(|([local, _], _)| keys.contains(local));
    senders.map(|(_, user)| user).collect()
}

/// Parses the line of a socket that is still open.
pub(super) fn row(line: &str) -> Option<([String; 2], u32)> {
    let mut columns = line.split_ascii_whitespace().skip(1);
    let ends = [columns.next()?, columns.next()?];
    let user = columns.nth(4)?.parse().ok()?;
    let inode: u64 = columns.nth(1)?.parse().ok()?;
    (inode != 0).then(|| (ends.map(str::to_owned), user))
}

fn mapped(end: SocketAddr) -> SocketAddr {
    match end.ip() {
        IpAddr::V4(ip) => (ip.to_ipv6_mapped(), end.port()).into(),
        IpAddr::V6(_) => end,
    }
}

/// Formats an end as the kernel does, with the address in native-endian 32-bit words.
fn key(end: SocketAddr) -> String {
    let octets = match end.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words = octets.as_chunks::<4>().0.iter();
    let address: String = words.map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect();
    format!("{address}:{:04X}", end.port())
}
