//! Names that come from the machine, and names that change in the settings.

use std::assert_matches;

use super::*;

impl Fleet {
    fn add_machine(&mut self, n: u8, host: &str, token: &Token) {
        self.start(n, "");
        let (token, default_name) = (Box::new(token.clone()), host.parse().ok());
        self.command(n, FleetCommand::Join { token, ephemeral: false, default_name }).unwrap();
        self.world.run_for(secs(3));
    }

    fn restart_as(&mut self, n: u8, name: &str) -> Option<NameObstacle> {
        self.start(n, name);
        self.world.run_for(secs(3));
        self.view(n).name_obstacle
    }

    fn claimed_name(&self, n: u8) -> String {
        self.view(n).membership.unwrap().name.as_ref().unwrap().to_string()
    }
}

#[test]
fn a_second_machine_with_the_same_host_name_gets_a_suffix() {
    let (mut fleet, db, worker) = Fleet::new(member);
    fleet.add_machine(3, "ubuntu", &worker);
    assert_eq!(fleet.connect(DB, "ubuntu", "ping"), Ok(id(3)));
    for (n, token) in [(4, &worker), (5, &db)] {
        fleet.add_machine(n, "ubuntu", token);
        let name = format!("ubuntu-{:.4}", id(n).fmt_short());
        assert_eq!(fleet.connect(DB, &name, "ping"), Ok(id(n)));
        assert_eq!(fleet.connect(DB, "ubuntu", "ping"), Ok(id(3)));
    }
    fleet.world.kill(3);
    fleet.add_machine(6, "ubuntu", &worker);
    assert_ne!(fleet.claimed_name(6), "ubuntu");
    fleet.add(7, "ubuntu", &worker);
    assert_eq!(fleet.connect(DB, "ubuntu", "ping"), Ok(id(7)));
}

#[test]
fn a_machine_takes_its_name_from_an_ephemeral_member_that_has_stopped() {
    let (mut fleet, ..) = Fleet::new(member);
    let pods = fleet.invite("worker", |invitation| invitation.ephemeral = Some(true));
    for n in [3, 4] {
        fleet.add_machine(n, "pod-0", &pods);
        assert_eq!(fleet.connect(DB, "pod-0", "ping"), Ok(id(n)));
        fleet.world.kill(n);
        fleet.world.run_for(secs(1));
    }
}

#[test]
fn a_member_follows_its_configured_name_or_says_why_not() {
    let (mut fleet, ..) = Fleet::new(member);
    assert_eq!(fleet.connect(DB, "worker-1", "ping"), Ok(id(WORKER)));
    assert_eq!(fleet.restart_as(WORKER, "builder"), None);
    assert!(fleet.connect(DB, "worker-1.research", "ping").is_err());
    assert_eq!(fleet.connect(DB, "builder.research", "ping"), Ok(id(WORKER)));

    assert_matches!(fleet.restart_as(WORKER, "postgres"), Some(NameObstacle::Held(..)));
    fleet.set_policy(
        r#"{"default": "allow", "rule": [
        {"from": "*", "to": "builder", "services": [22], "action": "deny"}]}"#,
    );
    assert_eq!(fleet.restart_as(WORKER, "mason"), Some(NameObstacle::Rule(1)));
    assert_eq!(fleet.claimed_name(WORKER), "builder");
}
