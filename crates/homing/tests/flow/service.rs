//! Units, `sd_notify`, second agents and rollback. `packaging/tests` runs them under real systemd.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};

use homing_home::store::SCHEMA_VERSION;
use homing_testing::{WAIT_LIMIT, until};

use crate::support::{Finished, Home, Running, finished};

fn on_loopback() -> Home {
    let home = Home::new();
    home.json(&["config", "set", "listen", "127.0.0.1:0"]);
    home
}

/// Runs `homing service --user` for a user whose units are in `config` and who has no systemd.
fn service(home: &Home, config: &Home, args: &[&str]) -> Finished {
    let mut command = home.command(&[&["service", "--user"], args].concat());
    command.env("XDG_CONFIG_HOME", config.dir()).env("XDG_RUNTIME_DIR", config.dir());
    finished(command.env_remove("DBUS_SESSION_BUS_ADDRESS").output().unwrap())
}

#[test]
fn the_daemon_reports_its_state_to_a_supervisor() {
    let home = on_loopback();
    let socket = UnixDatagram::bind(home.path("notify")).unwrap();
    socket.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    let expect = |state: &str| {
        let mut buffer = [0; 4_096];
        until(state, || {
            let length = socket.recv(&mut buffer).unwrap();
            let message = String::from_utf8_lossy(&buffer[..length]).into_owned();
            assert!(message.starts_with(state) || message.starts_with("WATCHDOG=1"), "{message}");
            message.starts_with(state).then_some(message)
        })
    };
    let mut command = home.command(&["daemon", "run"]);
    command.env("NOTIFY_SOCKET", home.path("notify")).env("WATCHDOG_USEC", "6000000");
    let mut daemon = Running(command.stderr(Stdio::null()).spawn().unwrap());
    assert!(expect("READY=1").contains(home.json(&["info"])["address"].as_str().unwrap()));
    expect("WATCHDOG=1");
    home.json(&["restart", "--hostname", "renamed"]);
    expect("RELOADING=1");
    assert!(expect("READY=1").contains("STATUS=running as renamed"));
    home.json(&["down", "--timeout", "30s"]);
    expect("STOPPING=1");
    assert!(daemon.0.wait().unwrap().success());
}

#[test]
fn print_changes_nothing_and_escapes_paths() {
    let (home, config) = (Home::new(), Home::new());
    let print = |dir: &str| {
        service(&home, &config, &["install", "--print", "--home", home.path(dir).to_str().unwrap()])
    };
    let unit = print("100% sure").stdout;
    assert!(
        unit.contains("homing@100--sure.service") && unit.contains("/100%% sure\" daemon run\n"),
        "{unit}"
    );
    assert_eq!(print("two\nlines").code, 2);
    assert_eq!(home.dir().read_dir().unwrap().chain(config.dir().read_dir().unwrap()).count(), 0);
}

#[test]
fn install_and_remove_leave_other_units_alone() {
    let (first, second, config) = (Home::new(), Home::new(), Home::new());
    let unit = config.path("systemd/user/homing@a.service");
    let (install, remove) =
        (["install", "--instance", "a", "--hostname", "one"], ["remove", "--instance", "a"]);
    assert!(service(&first, &config, &install).stderr.contains("systemd is not running"));
    assert_eq!(first.json(&["config", "get", "name"])["value"], "one");
    assert_eq!(service(&second, &config, &install).code, 8);
    assert!(service(&second, &config, &remove).stdout.starts_with("unchanged") && unit.exists());
    assert!(service(&first, &config, &remove).code == 0 && !unit.exists());

    std::fs::write(&unit, "[Service]\n").unwrap();
    assert_eq!(service(&first, &config, &install).code, 8);
    service(&first, &config, &remove);
    assert_eq!(std::fs::read_to_string(&unit).unwrap(), "[Service]\n");
}

#[test]
fn hints_for_a_second_agent_name_its_home() {
    let (first, second) = (on_loopback(), on_loopback());
    first.follow_hint(&first.failure(&["status", "--home", second.dir().to_str().unwrap()]));
    assert_eq!(first.failure(&["status"])["code"], "daemon_not_running");

    let home = second.dir().to_str().unwrap();
    for (command, hint) in [
        ("fleet list", "fleet create"),
        ("ping nobody", "up --peer TICKET; on that peer, `homing info --ticket`"),
        ("fleet create research", "fleet policy edit research"),
        ("fleet create staging", "fleet invite staging"),
        ("attest status", "attest"),
        ("ping nobody", "fleet members research"),
        ("audit prove 1000000", "audit log"),
    ] {
        let args: Vec<_> = command.split(' ').chain(["--home", home, "-o", "table"]).collect();
        let done = first.run(&args);
        let printed = done.stdout + &done.stderr;
        assert!(printed.contains(&format!("homing --home {home} {hint}")), "{command}: {printed}");
    }
}

#[test]
fn hints_name_the_home_only_for_this_agent_and_for_a_caller_that_needs_it() {
    let (other, home) = (on_loopback(), on_loopback());
    let dir = home.dir().to_str().unwrap();
    other.json(&["up", "--home", dir]);
    home.json(&["fleet", "create", "research"]);
    let hint = |error: serde_json::Value| error["hint"].as_str().unwrap().to_owned();

    let unnamed = hint(home.failure(&["ping", "nobody"]));
    assert_eq!(
        unnamed,
        "check the name: homing fleet members research; for an agent outside the fleet: homing \
         borrow LINE, or homing handshake TICKET"
    );
    std::fs::remove_file(home.path("fleets/research/key.json")).unwrap();
    let elsewhere = hint(other.failure(&["fleet", "invite", "research", "--home", dir]));
    assert!(elsewhere.ends_with("there: homing fleet delegate NAME"), "{elsewhere}");
}

#[test]
fn a_newer_home_is_refused_with_a_command_that_rolls_it_back() {
    let home = on_loopback();
    let address = home.json(&["up"])["info"]["address"].clone();
    home.json(&["down", "--timeout", "30s"]);
    // This is what the next version's migration does.
    let database = rusqlite::Connection::open(home.path("homing.db")).unwrap();
    let backup = home.path(&format!("homing.db.v{SCHEMA_VERSION}"));
    database.execute("VACUUM INTO ?1", [backup.to_str()]).unwrap();
    database.pragma_update(None, "user_version", SCHEMA_VERSION + 1).unwrap();
    drop(database);

    let refusal = home.failure(&["up"]);
    assert_eq!(refusal["exit"], 11);
    let (_, command) = refusal["hint"].as_str().unwrap().split_once(": ").unwrap();
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success());
    assert_eq!(home.json(&["up"])["info"]["address"], address);
}
