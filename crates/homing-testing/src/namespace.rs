//! Namespaces: one for each host of a test network, or some around a whole test.
//!
//! Names are `homing-lab-PID-NUMBER-LABEL`, so that namespaces left by a killed run can be identified.
//! Everything a test builds lives inside such namespaces; the machine's own network is not touched.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};

use crate::clock::Clock;
use crate::{exec, skip};

/// The prefix of every namespace name.
const PREFIX: &str = "homing-lab-";

/// Where `ip netns` keeps its names.
const REGISTRY: &str = "/run/netns";

/// The directory of per-namespace overrides for `/etc`.
const FILES: &str = "/etc/netns";

/// Marks the run of a test that [`in_namespace`] has started.
const INSIDE_VARIABLE: &str = "IN_TEST_NAMESPACE";

/// Runs the calling test again under `unshare FLAGS`. Returns true only in that second run, in
/// which a new network has loopback up.
pub fn in_namespace(flags: &[&str]) -> bool {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        if flags.contains(&"--net") {
            exec::must(ip(&["link", "set", "lo", "up"]), "").unwrap();
        }
        return true;
    }
    let name = std::thread::current().name().unwrap().to_owned();
    if !Command::new("unshare").args(flags).arg("true").status().is_ok_and(|s| s.success()) {
        skip(&name, "user namespaces are unavailable");
        return false;
    }
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(flags).arg(std::env::current_exe().unwrap()).args(["--exact", &name]);
    let done = command.env(INSIDE_VARIABLE, "1").env("TMPDIR", temporary.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}{}", String::from_utf8_lossy(&done.stderr));
    false
}

/// A `/run` for a process that has a mount namespace of its own. The network namespaces in it need
/// no real root, and the kernel removes them when that process ends.
#[derive(Debug)]
pub struct PrivateRun(());

impl PrivateRun {
    /// Hides the machine's `/run` behind an empty one.
    pub fn mount() -> Result<Self> {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "none", "/run"]);
        exec::must(mount, "").map(|_| Self(()))
    }

    /// Works like [`Namespace::create`], but its programs share this process's `/sys` and `/etc`.
    /// Otherwise each of a thousand hosts would hold a copy of a thousand mounts.
    pub fn namespace(&self, label: &str) -> Result<Namespace> {
        Namespace::add(label, true)
    }
}

/// A live network namespace. Dropping the last clone kills its processes and removes it.
#[derive(Clone, Debug)]
pub struct Namespace(Arc<Owned>);

#[derive(Debug)]
struct Owned {
    name: String,
    /// Whether it belongs to a [`PrivateRun`].
    is_private: bool,
    /// The variables that put its programs on a moved clock.
    clock: OnceLock<Vec<(&'static str, OsString)>>,
}

impl Namespace {
    /// Creates one with loopback up, IPv6 off, and bridged frames kept away from nftables.
    ///
    /// # Errors
    /// When `ip` refuses: no permission, or the name exists.
    pub fn create(label: &str) -> Result<Self> {
        Self::add(label, false)
    }

    fn add(label: &str, is_private: bool) -> Result<Self> {
        // Scenarios that run side by side use the same labels.
        static NUMBERS: AtomicU32 = AtomicU32::new(0);
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let name = format!("{PREFIX}{}-{number}-{label}", std::process::id());
        exec::must(ip(&["netns", "add", &name]), "")?;
        let namespace = Self(Arc::new(Owned { name, is_private, clock: OnceLock::new() }));
        let mut shell = namespace.command("sh");
        shell.args(["-c", SYSCTLS]);
        exec::must(shell, "")?;
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    /// Its name, for `ip netns exec`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the file that `setns` takes.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        Path::new(REGISTRY).join(self.name())
    }

    /// Builds a command that runs in the namespace. The child's PID is the program's.
    #[must_use]
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = if self.0.is_private {
            let mut nsenter = Command::new("nsenter");
            nsenter.arg(format!("--net={}", self.path().display()));
            nsenter
        } else {
            ip(&["netns", "exec", self.name()])
        };
        command.arg(program.as_ref()).envs(self.0.clock.get().into_iter().flatten().cloned());
        command
    }

    /// Makes the programs that are started afterwards follow `clock`.
    pub fn follow(&self, clock: &Clock) {
        self.0.clock.get_or_init(|| clock.variables());
    }

    /// Runs `ip` command lines inside, one per line, stopping at the first failure.
    ///
    /// # Errors
    /// When one fails.
    pub fn ip(&self, lines: &str) -> Result<()> {
        let mut batch = self.command("ip");
        batch.args(["-batch", "-"]);
        exec::must(batch, lines).map(drop)
    }

    /// Enables IPv6 without router advertisements or duplicate address detection.
    pub fn enable_ipv6(&self) -> Result<()> {
        let mut shell = self.command("sh");
        shell.args(["-ec", IPV6_SYSCTLS]);
        exec::must(shell, "").map(drop)
    }

    /// Sets `/etc/hosts` for programs started afterwards.
    pub fn hosts(&self, text: &str) -> Result<()> {
        let folder = Path::new(FILES).join(self.name());
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("hosts"), text).context("/etc/hosts of a namespace")
    }

    /// Loads an nftables script inside, atomically.
    ///
    /// # Errors
    /// When `nft` refuses it.
    pub fn nft(&self, script: &str) -> Result<String> {
        let mut command = self.command("nft");
        command.args(["-f", "-"]);
        exec::must(command, script)
    }

    /// Returns the packets counted by a named counter of table `ip watch`.
    ///
    /// # Errors
    /// When there is no such counter.
    pub fn counted(&self, counter: &str) -> Result<u64> {
        let mut command = self.command("nft");
        command.args(["list", "counter", "ip", "watch", counter]);
        let text = exec::must(command, "")?;
        let mut words = text.split_whitespace().skip_while(|word| *word != "packets");
        words.nth(1).context("no packet count")?.parse().context("packet count")
    }
}

/// Run inside every new namespace.
const SYSCTLS: &str = "cd /proc/sys/net
echo 1 > ipv6/conf/all/disable_ipv6; echo 1 > ipv6/conf/default/disable_ipv6
echo 1 > ipv4/ip_forward
[ -e bridge/bridge-nf-call-iptables ] && echo 0 > bridge/bridge-nf-call-iptables; true";

/// Enables IPv6 in a namespace.
const IPV6_SYSCTLS: &str = "cd /proc/sys/net/ipv6/conf
for i in all default; do echo 0 > $i/accept_ra; echo 0 > $i/accept_dad; echo 0 > $i/disable_ipv6; done
echo 1 > all/forwarding";

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.is_private {
            remove(&self.name);
        }
    }
}

/// Removes namespaces left behind by earlier runs.
pub fn remove_stale() {
    let Ok(entries) = fs::read_dir(REGISTRY) else { return };
    for name in entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
        let Some(rest) = name.strip_prefix(PREFIX) else { continue };
        let alive = rest.split('-').next().is_some_and(|pid| Path::new("/proc").join(pid).exists());
        if !alive {
            remove(&name);
        }
    }
}

/// Removes this process's namespaces before aborting a hung test.
pub fn remove_own() {
    let own = format!("{PREFIX}{}-", std::process::id());
    let Ok(entries) = fs::read_dir(REGISTRY) else { return };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(&own)).for_each(|name| remove(&name));
}

/// Kills the processes inside and deletes the namespace. Best effort: it also runs while unwinding.
fn remove(name: &str) {
    if let Ok(pids) = exec::must(ip(&["netns", "pids", name]), "") {
        for pid in pids.split_whitespace() {
            let mut kill = Command::new("kill");
            kill.args(["-9", pid]);
            let _ = exec::must(kill, "");
        }
    }
    let _ = exec::must(ip(&["netns", "del", name]), "");
    let _ = fs::remove_dir_all(Path::new(FILES).join(name));
}

fn ip(arguments: &[&str]) -> Command {
    let mut command = Command::new("ip");
    command.args(arguments);
    command
}
