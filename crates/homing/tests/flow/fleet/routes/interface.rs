//! Puts the caller's TUN device into a network namespace of its own. Beside the host's, the kernel
//! would deliver its packets itself.

use std::process::Command;

use homing_testing::namespace::{Namespace, PrivateRun};
use homing_testing::skip;

use crate::flow::fleet::text;
use crate::support::Home;

/// The flags of `unshare` for the test itself.
pub(super) const NAMESPACE: [&str; 3] = ["--map-root-user", "--net", "--mount"];

/// Returns whether a namespace can have a TUN device, and reports a skip otherwise.
pub(super) fn is_available() -> bool {
    let probe = ["ip", "tuntap", "add", "mode", "tun"];
    let done = Command::new("unshare").args(NAMESPACE).args(probe).output();
    let works = done.is_ok_and(|done| done.status.success());
    if !works {
        skip("the route through TUN", "it needs Linux, and a TUN device in a user namespace");
    }
    works
}

pub(super) struct Interface(Namespace);

impl Interface {
    pub(super) fn of(caller: &Home) -> Self {
        let namespace = PrivateRun::mount().unwrap().namespace("caller").unwrap();
        namespace.enable_ipv6().unwrap();
        let hand_over = ["link", "set", "homing0", "netns", namespace.name()];
        assert!(Command::new("ip").args(hand_over).status().unwrap().success());
        let address = text(&caller.json(&["info"])["address"]);
        let lines = format!("link set homing0 up\naddress add {address}/8 dev homing0 nodad");
        namespace.ip(&lines).unwrap();
        Self(namespace)
    }

    /// Returns a command that joins its stdin and stdout to a port of a peer.
    pub(super) fn connect(&self, address: &str, port: &str) -> Command {
        let script = format!("exec 3<>/dev/tcp/{address}/{port} || exit; cat <&3 & exec cat >&3");
        let mut command = self.0.command("bash");
        command.args(["-c", &script]);
        command
    }
}
