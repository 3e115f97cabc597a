//! The daemon as a process: its orphans, its core dumps and its log when it stops.

use std::assert_matches;
use std::process::{Command, Stdio};

use homing_testing::{skip, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Home, Running, agent, binary, establish_trust, relay};

fn proc_file(pid: &str, name: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default()
}

/// Lists the children of a process's first thread, including zombies.
fn children(pid: &str) -> Vec<String> {
    let list = proc_file(pid, &format!("task/{pid}/children"));
    list.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn as_process_1_it_reaps_orphans_and_still_stops_on_sigterm() {
    let flags = ["--map-current-user", "--pid", "--fork", "--kill-child"];
    let probe = Command::new("unshare").args(flags).arg("true").status();
    if !probe.is_ok_and(|status| status.success())
        || !std::fs::exists("/proc/thread-self/children").unwrap()
    {
        return skip("process 1", "PID namespaces or lists of children are unavailable");
    }
    let (_relay, url) = relay();
    let (caller, home) = (agent("caller", &url), Home::new());
    let mut command = home.program("unshare");
    command.args(flags).arg(binary()).stderr(Stdio::null());
    command.args([
        "daemon",
        "run",
        "--hostname",
        "one",
        "--listen",
        "127.0.0.1:0",
        "--relay",
        &url,
    ]);
    let mut container = Running(command.spawn().unwrap());
    home.until_ok(&["wait", "online", "--timeout", "1s"]);
    // The file names process 1, which means another process out here.
    std::fs::remove_file(home.path("daemon.pid")).unwrap();
    let daemon = children(&container.0.id().to_string()).remove(0);
    establish_trust(&caller, &home, "one");

    let script = "(setsid sleep 600 </dev/null >/dev/null 2>&1 &); echo started; cat";
    assert_eq!(home.run(&["expose", "--name", "job", "--", "sh", "-c", script]).code, 0);
    let mut call = caller.command(&["connect", "one", "job", "--timeout", "30s"]);
    let _call = Running(crate::support::converse_with(&mut call));
    let orphan = until("the daemon adopts the orphan", || children(&daemon).pop());
    kill(Pid::from_raw(orphan.parse().unwrap()), Signal::SIGKILL).unwrap();
    until("the orphan is reaped", || children(&daemon).is_empty());

    kill(Pid::from_raw(daemon.parse().unwrap()), Signal::SIGTERM).unwrap();
    assert!(until("the daemon exits", || container.0.try_wait().unwrap()).success());
}

#[test]
fn it_dumps_no_memory_and_stops_without_logging_errors() {
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), agent("b", &url));
    establish_trust(&a, &b, "b");
    a.until_ok(&["ping", "b", "-c", "1"]);
    let pid = |home: &Home| home.json(&["info"])["pid"].to_string();
    assert_eq!(proc_file(&pid(&a), "coredump_filter").trim(), "00000000");
    let limits = proc_file(&pid(&a), "limits");
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    let core: Vec<_> = core.split_whitespace().collect();
    assert_matches!(core[..], ["1", ..] | ["0", "0", ..]);

    // A peer that does not answer keeps the endpoints from closing in time.
    kill(Pid::from_raw(pid(&b).parse().unwrap()), Signal::SIGSTOP).unwrap();
    let stopped = pid(&a);
    kill(Pid::from_raw(stopped.parse().unwrap()), Signal::SIGTERM).unwrap();
    until("the daemon exits", || proc_file(&stopped, "stat").contains(") Z "));
    let log = std::fs::read_to_string(a.path("run.log")).unwrap();
    assert!(log.contains("stopping: SIGTERM") && !log.contains("ERROR"), "{log}");
}
