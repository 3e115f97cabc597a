//! Knows whether the server behind a service is down, so that callers can choose another replica.
//!
//! ```text
//! up ── a connection fails, or a fleet member sees no listener and cannot connect ──► down
//! down ── a connection succeeds, or a listener appears ──► up
//! ```
//! The kernel is asked about local listeners. A probe connects only if it reports none or cannot
//! tell, so a program that accepts a single connection keeps it for its caller.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use homing_os::{clock, sockets};
use homing_streams::local::Local;
use homing_types::Mono;
use nix::libc::{EADDRNOTAVAIL, EAGAIN, EMFILE, ENFILE};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::address::TargetAddress;
use super::limits::{
    LOOK_INTERVAL, PROBE_INTERVAL_FIRST, PROBE_INTERVAL_MAX, PROBE_INTERVAL_SHARE, REDEPLOY_WAIT,
};

/// The server behind a service, and whether it is down.
#[derive(Clone, Debug)]
pub(super) struct Upstream {
    pub(super) address: TargetAddress,
    /// Counts the connections that have succeeded.
    connections: Arc<AtomicU64>,
    /// Goes up each time that the server goes down. It starts at the time of the exposure,
    /// because a service that is offered again may have another server.
    run_number: Arc<AtomicU64>,
    is_down: watch::Sender<bool>,
    /// Whether it takes connections without a listener, as a port that the firewall forwards does.
    is_forwarded: Arc<AtomicBool>,
    presence: Arc<Mutex<Presence>>,
}

/// Whether a server has been there.
#[derive(Clone, Copy, Debug, Default)]
enum Presence {
    #[default]
    NeverSeen,
    Seen,
    GoneSince(Mono),
}

impl Upstream {
    pub(super) fn new(address: TargetAddress) -> Self {
        Self {
            address,
            connections: Arc::default(),
            run_number: Arc::new(clock::since_boot().0.into()),
            is_down: watch::Sender::new(false),
            is_forwarded: Arc::default(),
            presence: Arc::default(),
        }
    }

    /// Connects, and notes the result. Fails with `WouldBlock` if the server is only busy.
    pub(super) async fn connect(&self) -> io::Result<Local> {
        tracing::debug!("waiting for a connection to the target");
        let before = self.connections.load(Relaxed);
        let connected = self.address.connect().await.map_err(|error| {
            let is_busy = match error.kind() {
                // A server that has taken other connections meanwhile had no room for this one.
                ErrorKind::TimedOut => self.connections.load(Relaxed) > before,
                // For an address that has worked, this means that the ports have run out.
                ErrorKind::AddrNotAvailable => before > 0,
                // macOS refuses when the backlog of a Unix socket is full.
                ErrorKind::ConnectionRefused if before > 0 && !self.is_down() => {
                    matches!(self.address, TargetAddress::Unix { .. })
                        && self.is_listening() == Some(true)
                }
                _ => false,
            };
            if is_busy { io::Error::from_raw_os_error(EAGAIN) } else { error }
        });

        self.connections.fetch_add(u64::from(connected.is_ok()), Relaxed);
        // A shortage of descriptors, ports or room in the backlog does not mean a dead server.
        let number = connected.as_ref().err().and_then(io::Error::raw_os_error);
        if !matches!(number, Some(EMFILE | ENFILE | EADDRNOTAVAIL | EAGAIN)) {
            if self.is_down() {
                let is_forwarded = connected.is_ok() && self.is_listening() == Some(false);
                self.is_forwarded.store(is_forwarded, Relaxed);
            }
            self.set_down(connected.is_err());
        }

        connected
    }

    /// Counts the server as down if nothing listens. The first probe confirms or corrects that.
    pub(super) fn check_listener(&self) {
        if let Some(is_listening) = self.is_listening().filter(|_| !self.is_forwarded.load(Relaxed))
        {
            self.set_down(!is_listening);
        }
    }

    pub(super) fn fault(&self) -> Option<String> {
        self.is_down().then(|| "the server is not listening, or cannot be reached".to_owned())
    }

    fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    /// Resolves the next time that the server goes down.
    pub(super) async fn goes_down(&self) {
        let mut state = self.is_down.subscribe();
        while state.changed().await.is_ok() && !self.is_down() {}
    }

    /// Waits briefly for the successor of a server that has just gone, and returns whether it came.
    ///
    /// Nothing tells a redeployment from an end. Once that time is over, calls fail at once.
    pub(super) async fn await_successor(&self, error: &io::Error) -> bool {
        let has_no_listener =
            matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound);
        let is_program = matches!(self.address, TargetAddress::Program(_));
        let Presence::GoneSince(gone) = *self.presence.lock() else { return false };
        if !has_no_listener || is_program {
            return false;
        }

        let left = gone.after(REDEPLOY_WAIT).since(clock::since_boot());
        let mut state = self.is_down.subscribe();
        timeout(left, state.wait_for(|is_down| !is_down)).await.is_ok()
    }

    fn set_down(&self, is_down: bool) {
        let mut presence = self.presence.lock();
        *presence = match (*presence, is_down) {
            (_, false) => Presence::Seen,
            (Presence::Seen, true) => Presence::GoneSince(clock::since_boot()),
            (earlier, true) => earlier,
        };

        let has_changed =
            self.is_down.send_if_modified(|old| std::mem::replace(old, is_down) != is_down);
        self.run_number.fetch_add(u64::from(has_changed && is_down), Relaxed);
    }

    /// Returns a number that changes when the server is seen to have restarted.
    pub(super) fn run(&self) -> u64 {
        let listener = match &self.address {
            TargetAddress::Tcp { host, port } => {
                let inode = |ip| sockets::listener_inode(SocketAddr::new(ip, *port)).map(u64::from);
                if &**host == "localhost" {
                    inode(Ipv4Addr::LOCALHOST.into()).or_else(|| inode(Ipv6Addr::LOCALHOST.into()))
                } else {
                    loopback(host).and_then(inode)
                }
            }
            // Each run makes a new file, which may get the inode of the one before.
            TargetAddress::Unix { path } => {
                path.metadata().ok().map(|file| file.ino() ^ file.mtime_nsec().unsigned_abs())
            }
            TargetAddress::Program(_) => None,
        };
        listener.unwrap_or_else(|| self.run_number.load(Relaxed))
    }

    /// Finds out without connecting whether something listens; `None` if that is not possible.
    pub(super) fn is_listening(&self) -> Option<bool> {
        match &self.address {
            TargetAddress::Tcp { host, port } => {
                let listens = |ip| sockets::is_listening(SocketAddr::new(ip, *port));
                if &**host == "localhost" {
                    let is_on_v4 = listens(Ipv4Addr::LOCALHOST.into())?;
                    return Some(is_on_v4 || listens(Ipv6Addr::LOCALHOST.into())?);
                }
                listens(loopback(host)?)
            }
            TargetAddress::Unix { path } => homing_api::unix_socket::is_bound(path),
            TargetAddress::Program(_) => None,
        }
    }

    /// Watches the server for good, and signals each time that it has `changed`.
    pub(super) async fn follow(self, in_fleet: watch::Receiver<bool>, changed: Arc<Notify>) {
        let mut state = self.is_down.subscribe();
        let signal = async {
            // It may have changed before this task began.
            changed.notify_one();
            while state.changed().await.is_ok() {
                changed.notify_one();
            }
        };
        tokio::join!(self.watch(in_fleet), signal);
    }

    async fn watch(&self, mut in_fleet: watch::Receiver<bool>) {
        let mut state = self.is_down.subscribe();
        loop {
            self.probe_while_down().await;
            tokio::select! {
                _ = state.wait_for(|is_down| *is_down) => {}
                () = self.look_while_up(&mut in_fleet) => {}
            }
        }
    }

    async fn probe_while_down(&self) {
        let mut waited = Duration::ZERO;
        while self.is_down() {
            // Asking the kernel is cheap, so a local server's return is never noticed late.
            let most = self.is_listening().map_or(PROBE_INTERVAL_MAX, |_| LOOK_INTERVAL);
            let interval = (waited / PROBE_INTERVAL_SHARE).clamp(PROBE_INTERVAL_FIRST, most);
            sleep(interval).await;
            waited += interval;
            if self.is_listening() == Some(true) {
                self.set_down(false);
            } else if self.is_down() {
                drop(self.connect().await);
            }
        }
    }

    /// Returns when the listener has gone and a connection has failed.
    async fn look_while_up(&self, in_fleet: &mut watch::Receiver<bool>) {
        let mut can_see = in_fleet.wait_for(|in_fleet| *in_fleet).await.is_ok();
        while can_see {
            sleep(clock::on_beat(LOOK_INTERVAL)).await;
            let is_listening = self.is_listening();
            if is_listening == Some(false) && self.connect().await.is_err() {
                return;
            }
            // A port that the firewall forwards works without a listener, and is left alone.
            can_see = is_listening == Some(true) || self.is_listening() == Some(true);
        }
        std::future::pending().await
    }
}

/// Returns the loopback address that a connection to `host` reaches, as one to `0.0.0.0` does.
fn loopback(host: &str) -> Option<IpAddr> {
    match host.parse().ok()? {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Some(Ipv6Addr::LOCALHOST.into()),
        ip => ip.is_loopback().then_some(ip),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[tokio::test]
    async fn a_server_that_returns_is_up_without_having_been_connected_to() {
        let dir = tempfile::tempdir().unwrap();
        let path = Arc::new(dir.path().join("s"));
        let upstream = Upstream::new(TargetAddress::Unix { path: path.clone() });
        assert!(upstream.connect().await.is_err() && upstream.is_down());
        let server = UnixListener::bind(&*path).unwrap();
        server.set_nonblocking(true).unwrap();
        upstream.probe_while_down().await;
        assert!(!upstream.is_down());
        assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn a_server_that_replaces_a_unix_socket_is_a_new_run() {
        let dir = tempfile::tempdir().unwrap();
        let [path, next] = ["s", "next"].map(|name| dir.path().join(name));
        let _servers = [&path, &next].map(|path| UnixListener::bind(path).unwrap());
        let upstream = Upstream::new(TargetAddress::Unix { path: path.clone().into() });
        let first = upstream.run();
        let _client = UnixStream::connect(&path).unwrap();
        assert_eq!(upstream.run(), first);
        std::fs::rename(next, path).unwrap();
        assert_ne!(upstream.run(), first);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_listener_on_loopback_is_seen_without_a_connection() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let port = server.local_addr().unwrap().port();
        let on = |host: &str| Upstream::new(TargetAddress::Tcp { host: host.into(), port });
        assert_ne!(on("localhost").is_listening(), Some(false));
        assert_ne!(on("127.0.0.2").is_listening(), Some(true));
        assert_eq!(on("db.example").is_listening(), None);
        assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}
