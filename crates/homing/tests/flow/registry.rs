//! Tests real registries: `homing find` against one, and the home that commands use on its host.

mod mesh;
mod support;

use self::support::Registry;
use crate::support::{Home, finished};

#[test]
fn registered_agents_are_found_and_startup_errors_are_reported() {
    let registry = Registry::start(&[]);
    let (home, listen) = (&registry.home, &registry.listen);
    let agent = Home::new();
    agent.json(&["key", "init"]);
    let record = agent.path("record.cose").display().to_string();
    agent.json(&["record", "new", "--name", "oracle", "--tag", "weather", "--to", &record]);
    let record = std::fs::read(&record).unwrap();
    assert_eq!(registry.send("POST /v1/entities", "application/cose", &record).0, 201);

    let found = home.json(&["find", "weather"]);
    assert_eq!(found["schema"], "homing.found/v1");
    assert_eq!(found["hits"][0]["node_id"], agent.node_id());
    let nobody = home.run(&["find", "submarines"]);
    assert_eq!((nobody.code, nobody.stdout.trim()), (0, "no matching agents found"));
    let other = Home::new();
    let refused = other.failure(&["registry", "serve", "--listen", listen]);
    assert_eq!(refused["code"], "port_in_use");
    let wrong = other.failure(&["registry", "serve", "--database", "mysql://x"]);
    assert_eq!(wrong["code"], "config_invalid");
}

#[test]
fn commands_without_a_daemon_reach_the_role_of_a_host_that_has_no_agent() {
    let host = Home::new();
    let run = |args: &[&str]| {
        let mut command = host.command(args);
        finished(command.env_remove("HOMING_HOME").env("HOME", host.dir()).output().unwrap())
    };
    let init = |role: &str| {
        let home = host.path(&format!(".homing-{role}")).display().to_string();
        assert_eq!(run(&["--home", &home, "key", "init"]).code, 0);
        run(&["--home", &home, "key", "show", "-o", "name"]).stdout
    };
    let early = run(&["config", "get", "registry.title"]);
    assert!(early.stderr.contains(".homing-registry"), "{early:?}");

    let key = init("registry");
    let set = run(&["config", "set", "registry.title", "Renamed"]);
    assert!(set.code == 0 && set.stderr.contains(".homing-registry"), "{set:?}");
    let saved = std::fs::read_to_string(host.path(".homing-registry/config.toml")).unwrap();
    assert!(saved.contains("Renamed") && !host.path(".homing").exists(), "{saved}");
    assert_eq!(run(&["key", "show", "-o", "name"]).stdout, key);

    init("relay");
    let unclear = run(&["config", "set", "log.level", "debug"]);
    assert!(unclear.code == 2 && unclear.stderr.contains(".homing-relay"), "{unclear:?}");

    assert_eq!(run(&["key", "init"]).code, 0);
    let own = run(&["key", "show", "-o", "name"]);
    assert!(own.code == 0 && own.stdout != key, "{own:?}");
    let beside = run(&["config", "set", "registry.title", "Other"]);
    assert!(beside.stderr.contains(".homing-registry"), "{beside:?}");
    assert!(host.path(".homing/config.toml").exists());

    let _running = homing_home::home::Home::at(host.path(".homing-relay")).lock().unwrap();
    let down = run(&["down"]);
    assert!(down.stderr.contains("for the relay that runs here, add --home"), "{down:?}");
}
