//! What the tests need root for: Debian packages, and a higher priority.

use std::path::Path;

use crate::output::say;
use crate::package::install_tests;
use crate::{console, run};

/// Tools that the NAT lab requires, with their packages.
const LAB_TOOLS: [(&str, &str); 2] = [("ip", "iproute2"), ("nft", "nftables")];
/// Optional tools; scenarios that need a missing one are skipped.
const LAB_CLIENTS: [(&str, &str); 2] = [("ping", "iputils-ping"), ("curl", "curl")];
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
/// The package needed for the registry's PostgreSQL tests.
const POSTGRES_PACKAGE: &str = "postgresql";
/// The connection pooler that the registry is tested behind, and its package.
const PGBOUNCER: (&str, &str) = ("/usr/sbin/pgbouncer", "pgbouncer");
/// The proxies that a relay is tested behind, with their packages.
const PROXIES: [(&str, &str); 3] =
    [("/usr/sbin/nginx", "nginx"), ("/usr/bin/caddy", "caddy"), ("/usr/sbin/haproxy", "haproxy")];

/// Installs what is missing, if possible. Each stage reports the tools that it still lacks.
pub fn install(root: &Path, is_full: bool) {
    let packages = missing_packages(is_full);
    if packages.is_empty() || !is_root() || !run::is_installed("apt-get") {
        return;
    }
    // Give up soon when offline.
    let quick = ["-q", "-o", "Acquire::Retries=2", "-o", "Acquire::http::Timeout=20"];
    let apt = |args: &[&str]| {
        let args = [&quick[..], args].concat();
        run::program(root, "apt-get", &args).env("DEBIAN_FRONTEND", "noninteractive").succeeds()
    };
    let install = [&["install", "-y", "--no-install-recommends"], &packages[..]].concat();
    if !apt(&["update"]) || !apt(&install) {
        say!("could not install {}; tests that need it will be skipped", packages.join(", "));
    }
}

fn missing_packages(is_full: bool) -> Vec<&'static str> {
    let mut tools = [&TPM_TOOLS[..], &[DIG], &MAC_TOOLS, &PROMETHEUS].concat();
    if is_full {
        tools.push((console::BROWSER, console::BROWSER));
        tools.extend([&LAB_TOOLS[..], &LAB_CLIENTS, &install_tests::TOOLS].concat());
    }
    let absent = tools.into_iter().filter(|(tool, _)| !run::is_installed(tool));
    let mut packages: Vec<_> = absent.map(|(_, package)| package).collect();
    packages.extend((!has_postgres()).then_some(POSTGRES_PACKAGE));
    for (program, package) in [SSHD, PGBOUNCER].into_iter().chain(PROXIES) {
        packages.extend((!Path::new(program).is_file()).then_some(package));
    }
    packages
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
    is_root() && thread.file_name().is_some_and(|id| renice.arg(id).succeeds())
}

/// Returns whether this process runs as root.
pub fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|m| m.uid() == 0)
}
