//! What the tests need from the system: Debian packages, a higher priority and a folder in memory.

use std::path::Path;

use crate::output::say;
use crate::run;

/// Tools that the NAT lab requires, with their packages.
pub const LAB_TOOLS: [(&str, &str); 2] = [("ip", "iproute2"), ("nft", "nftables")];
/// Optional tools; scenarios that need a missing one are skipped.
pub const LAB_CLIENTS: [(&str, &str); 2] = [("ping", "iputils-ping"), ("curl", "curl")];
/// The path and package of the SSH server.
const SSHD: (&str, &str) = ("/usr/sbin/sshd", "openssh-server");
/// The software TPM and its tools, with their packages.
const TPM_TOOLS: [(&str, &str); 3] =
    [("swtpm", "swtpm"), ("swtpm_setup", "swtpm-tools"), ("tpm2_quote", "tpm2-tools")];
/// The name and package of the DNS client.
const DIG: (&str, &str) = ("dig", "bind9-dnsutils");
/// The programs that Homing uses on a Mac and that Linux has too, with their packages.
const MAC_TOOLS: [(&str, &str); 2] = [("lsof", "lsof"), ("ps", "procps")];
/// The programs that the dashboard and the alert rules are tested with, and their packages.
const PROMETHEUS: [(&str, &str); 2] = [("prometheus", "prometheus"), ("promtool", "prometheus")];
/// The programs that kill `key protect`, open its backup and give it a terminal, with their packages.
const KEY_TOOLS: [(&str, &str); 3] = [("strace", "strace"), ("age", "age"), ("script", "bsdutils")];
/// The package needed for the registry's PostgreSQL tests.
const POSTGRES_PACKAGE: &str = "postgresql";
/// The program that runs the playbook of the guide, and its package.
const ANSIBLE: (&str, &str) = ("ansible-playbook", "ansible-core");
/// The connection pooler that the registry is tested behind, and its package.
const PGBOUNCER: (&str, &str) = ("/usr/sbin/pgbouncer", "pgbouncer");
/// The proxies that a relay is tested behind, with their packages.
const PROXIES: [(&str, &str); 3] =
    [("/usr/sbin/nginx", "nginx"), ("/usr/bin/caddy", "caddy"), ("/usr/sbin/haproxy", "haproxy")];
/// What the sandbox for agents and the guide to public HTTPS run on, with their packages.
pub const SANDBOX_TOOLS: [(&str, &str); 7] = [
    ("bwrap", "bubblewrap"),
    ("/usr/bin/caddy", "caddy"),
    ("ip", "iproute2"),
    ("/usr/bin/pebble", "pebble"),
    ("rg", "ripgrep"),
    ("/usr/bin/socat", "socat"),
    ("/usr/bin/tinyproxy", "tinyproxy-bin"),
];

/// The usual file system in memory.
const MEMORY_DIR: &str = "/dev/shm";
/// The room that the tests need there. A container has only 64 MiB by default.
const MEMORY_KIB_MIN: u64 = 1 << 20;

/// Installs the servers and tools that the Rust tests use.
pub fn install_test_tools(root: &Path) {
    let tools = [
        &TPM_TOOLS[..],
        &MAC_TOOLS,
        &PROMETHEUS,
        &KEY_TOOLS,
        &LAB_TOOLS,
        &LAB_CLIENTS,
        &PROXIES,
        &[DIG, SSHD, PGBOUNCER, ANSIBLE],
    ];
    let mut packages = missing_packages(&tools.concat());
    packages.extend((!has_postgres()).then_some(POSTGRES_PACKAGE));
    install_packages(root, &packages);
}

/// Takes programs with their packages, and installs those that are missing.
pub fn install(root: &Path, tools: &[(&str, &'static str)]) {
    install_packages(root, &missing_packages(tools));
}

/// Installs packages, if possible. Each stage reports the tools that it still lacks.
fn install_packages(root: &Path, packages: &[&str]) {
    if packages.is_empty() || !is_root() || !run::is_installed("apt-get") {
        return;
    }
    // Give up soon when offline.
    let quick = ["-q", "-o", "Acquire::Retries=2", "-o", "Acquire::http::Timeout=20"];
    let apt = |args: &[&str]| {
        let args = [&quick[..], args].concat();
        run::program(root, "apt-get", &args).env("DEBIAN_FRONTEND", "noninteractive").succeeds()
    };
    let install = [&["install", "-y", "--no-install-recommends"], packages].concat();
    if !apt(&["update"]) || !apt(&install) {
        say!("could not install {}; tests that need it will be skipped", packages.join(", "));
    }
}

fn missing_packages(tools: &[(&str, &'static str)]) -> Vec<&'static str> {
    let absent = tools.iter().filter(|(tool, _)| !run::is_installed(tool));
    absent.map(|(_, package)| *package).collect()
}

/// Returns whether a PostgreSQL client and server are available.
fn has_postgres() -> bool {
    let named = std::env::var_os("HOMING_TEST_POSTGRES").is_some();
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|v| v.path().join("bin/initdb")).any(|initdb| initdb.is_file());
    run::is_installed("psql") && (named || installed || run::is_installed("initdb"))
}

/// Lets this thread, and what it starts from now on, run ahead of other work. That takes root.
pub fn raise_priority(root: &Path) -> bool {
    // On Linux, each thread has its own priority.
    let thread = std::fs::read_link("/proc/thread-self").unwrap_or_default();
    let renice = run::program(root, "renice", &["--priority", "-19", "--pid"]);
    is_root()
        && !competes_with_sessions()
        && thread.file_name().is_some_and(|id| renice.arg(id).succeeds())
}

/// Returns whether Linux shares the processors among sessions, and this process is in none. Its
/// priority would then also count against each daemon that a test detaches, and starve that daemon.
fn competes_with_sessions() -> bool {
    let read = |path: &str| std::fs::read_to_string(path).ok();
    read("/proc/sys/kernel/sched_autogroup_enabled").is_some_and(|it| it.trim() == "1")
        && read("/proc/self/autogroup").is_some_and(|group| group.is_empty())
}

/// Returns whether this process runs as root.
pub fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|m| m.uid() == 0)
}

/// Returns a folder for temporary files that never waits for a disk, if the system has one.
pub fn memory_dir() -> Option<&'static str> {
    let mounts = std::fs::read_to_string("/proc/mounts").ok()?;
    has_memory_dir(&mounts).then_some(MEMORY_DIR)
}

/// Checks that [`MEMORY_DIR`] is large enough, and that the programs of tests can run in it.
fn has_memory_dir(mounts: &str) -> bool {
    let is_obstacle = |option: &str| {
        let size = option.strip_prefix("size=").and_then(|size| size.strip_suffix('k'));
        let kib = size.and_then(|size| size.parse::<u64>().ok());
        matches!(option, "ro" | "noexec") || kib.is_some_and(|kib| kib < MEMORY_KIB_MIN)
    };
    // A later mount hides an earlier one.
    let mount = mounts.lines().rev().find_map(|line| {
        let mut fields = line.split(' ').skip(1);
        (fields.next()? == MEMORY_DIR).then_some((fields.next()?, fields.next()?))
    });
    mount.is_some_and(|(kind, options)| kind == "tmpfs" && !options.split(',').any(is_obstacle))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_used_only_where_tests_have_room_and_can_run() {
        let roomy = "tmpfs /dev/shm tmpfs rw,relatime,size=8000000k 0 0\n";
        assert!(has_memory_dir(roomy) && has_memory_dir("tmpfs /dev/shm tmpfs rw 0 0\n"));
        for unfit in ["tmpfs rw,size=65536k", "tmpfs rw,noexec", "tmpfs ro", "ext4 rw"] {
            assert!(!has_memory_dir(&format!("{roomy}shm /dev/shm {unfit} 0 0\n")), "{unfit}");
        }
        assert!(!has_memory_dir("tmpfs /run tmpfs rw 0 0\n"));
    }
}
