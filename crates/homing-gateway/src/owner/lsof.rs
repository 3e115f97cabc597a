//! Lists the owners of TCP sockets with `lsof`, which is part of macOS.
//!
//! ```text
//! p4242                                a process
//! u501                                 its user
//! f7                                   one of its descriptors
//! n127.0.0.1:53001->127.0.0.1:7420     that socket's local and remote ends
//! ```
//! Only root sees other users' processes. For another user's daemon, root's sockets are therefore
//! as unknown as anybody's, and are refused. So is every socket if `lsof` cannot run.

use std::net::SocketAddr;
use std::process::Command;

/// Not looked up in `PATH` on a Mac, where a service may have none.
pub(super) const PROGRAM: &str = if cfg!(target_os = "macos") { "/usr/sbin/lsof" } else { "lsof" };

/// Returns the local and remote ends and the user of each open connection that involves `port`.
pub(super) fn sockets(port: u16) -> Vec<([SocketAddr; 2], u32)> {
    parse(&run(&format!("-iTCP:{port}")))
}

/// Returns the users of the UDP sockets that involve `port`.
pub(super) fn udp_users(port: u16) -> Vec<u32> {
    let text = run(&format!("-iUDP:{port}"));
    text.lines().filter_map(|line| line.strip_prefix('u')?.parse().ok()).collect()
}

fn run(selection: &str) -> String {
    // No calls that can block, no warnings, and no names for hosts, ports or users.
    let flags = ["-b", "-w", "-n", "-P", "-l", "-Fun", selection];
    match Command::new(PROGRAM).args(flags).output() {
        Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Err(error) => {
            tracing::warn!(%error, "cannot run {PROGRAM}, so every local connection is refused");
            String::new()
        }
    }
}

pub(super) fn parse(text: &str) -> Vec<([SocketAddr; 2], u32)> {
    let (mut user, mut sockets) = (None, Vec::new());
    for line in text.lines() {
        match line.split_at_checked(1) {
            Some(("p", _)) => user = None,
            Some(("u", number)) => user = number.parse().ok(),
            Some(("n", name)) => sockets.extend(ends(name).zip(user)),
            _ => {}
        }
    }
    sockets
}

fn ends(name: &str) -> Option<[SocketAddr; 2]> {
    let (local, remote) = name.split_once("->")?;
    Some([local.parse().ok()?, remote.parse().ok()?])
}
