//! Puts the caller's TUN device into a network namespace of its own. Beside the host's, the kernel
//! would deliver its packets itself.

use std::io::{BufRead, BufReader};
use std::process::Command;

use homing_testing::skip;

use crate::flow::fleet::text;
use crate::support::{Home, Running, converse_with};

/// The flags of `unshare` for the test itself.
pub(super) const NAMESPACE: [&str; 2] = ["--map-root-user", "--net"];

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

pub(super) fn ip(arguments: &str) {
    assert!(Command::new("ip").args(arguments.split(' ')).status().unwrap().success());
}

/// The process that keeps the namespace.
pub(super) struct Interface(Running);

impl Interface {
    pub(super) fn of(caller: &Home) -> Self {
        let mut keeper =
            converse_with(Command::new("unshare").args(["--net", "sh", "-c", "echo; read _"]));
        BufReader::new(keeper.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        ip(&format!("link set homing0 netns {}", keeper.id()));
        let interface = Self(Running(keeper));
        let address = text(&caller.json(&["info"])["address"]);
        let script =
            format!("ip link set homing0 up && ip address add {address}/8 dev homing0 nodad");
        assert!(interface.shell(&script).status().unwrap().success());
        interface
    }

    /// Returns a command that joins its stdin and stdout to a port of a peer.
    pub(super) fn connect(&self, address: &str, port: &str) -> Command {
        self.shell(&format!("exec 3<>/dev/tcp/{address}/{port} || exit; cat <&3 & exec cat >&3"))
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.0.0.id())).args(["bash", "-c", script]);
        command
    }
}
