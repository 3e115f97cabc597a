//! `cargo xtask bench fleet` measures a fleet of real daemons with default settings.
//!
//! ```text
//! bench ─► sh ─► unshare ─► bench (process 1, the router) ─► a namespace for each daemon
//! ```
//! The inner bench has its own processes, mounts and network. It exits when the outer one does, for
//! whatever reason. The kernel then ends every daemon, and the shell removes their homes.

mod churn;
mod crowd;
mod failing;
mod failover;
mod fan;
pub(super) mod hosts;
mod idle;
mod load;
mod moves;
mod network;
mod open;
mod options;
mod outage;
mod overload;
mod removal;
pub(super) mod results;
mod script;
mod trips;
mod usage;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use self::network::Network;
use self::options::{Measurement, Options, USAGE};
use self::results::Results;
use crate::setup;

/// Marks the inner process, and names the directory for the homes.
const SCRATCH_VARIABLE: &str = "BENCH_FLEET_SCRATCH";

/// Runs the measurements that `args` select, and returns whether all limits were kept.
pub fn measure(args: &[String]) -> Result<bool> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return Ok(true);
    }
    let options = Options::parse(args)?;
    match std::env::var_os(SCRATCH_VARIABLE) {
        Some(scratch) => measure_inside(&options, scratch.into()),
        None => isolate(args, &options),
    }
}

/// Runs this program again in new namespaces.
fn isolate(args: &[String], options: &Options) -> Result<bool> {
    for (tool, package) in
        [("ip", "iproute2"), ("unshare", "util-linux"), ("nsenter", "util-linux")]
    {
        let is_installed = Command::new(tool).arg("-V").output().is_ok();
        ensure!(is_installed, "`{tool}` is missing; install {package}");
    }
    let scratch = std::env::temp_dir().join(format!("fleet-{}", std::process::id()));
    let cleanup = if options.keep { r#"echo "the homes are in $0" >&2"# } else { r#"rm -rf "$0""# };
    let script = format!(r#"mkdir -m 700 "$0" || exit 2; "$@"; code=$?; {cleanup}; exit $code"#);
    let mut command = Command::new("sh");
    command.args(["-c", &script]).arg(&scratch).arg("unshare");
    if !nix::unistd::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.arg(std::env::current_exe()?).arg("fleet").args(args);
    if options.binaries.is_empty() {
        command.arg("--binary").arg(setup::binary()?);
    }
    // In a process group of its own, the shell outlives a Ctrl-C.
    command.env(SCRATCH_VARIABLE, &scratch).process_group(0).stdin(Stdio::piped());
    let mut child = command.spawn().context("starting the benchmark")?;
    let _open_until_exit = child.stdin.take();
    match child.wait()?.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => bail!("the benchmark did not finish; --keep preserves the daemons' logs"),
    }
}

fn measure_inside(options: &Options, scratch: PathBuf) -> Result<bool> {
    ensure!(std::process::id() == 1, "{SCRATCH_VARIABLE} is for internal use; unset it");
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(130);
    });
    let network = Network::new(scratch)?;
    let mut results = Results::new();
    let outcome = options.measurements.iter().try_for_each(|measurement| match measurement {
        Measurement::Idle => idle::measure(&network, options, &mut results),
        Measurement::Moves => moves::measure(&network, options, &mut results),
        Measurement::Failover => failover::measure(&network, options, &mut results),
        Measurement::Overload => overload::measure(&network, options, &mut results),
        Measurement::Crowd => crowd::measure(&network, options, &mut results),
        Measurement::Fan => fan::measure(&network, options, &mut results),
        Measurement::Outage => outage::measure(&network, options, &mut results),
        Measurement::Churn => churn::measure(&network, options, &mut results),
        Measurement::Trips => trips::measure(&network, options, &mut results),
        Measurement::Open => open::measure(&network, options, &mut results),
        Measurement::Failing => failing::measure(&network, options, &mut results),
        Measurement::Removal => removal::measure(&network, options, &mut results),
    });
    // The figures before a failure are still worth having.
    println!("{}", if options.json { format!("{:#}", results.json()) } else { results.text() });
    outcome.map(|()| results.are_within_limits())
}
