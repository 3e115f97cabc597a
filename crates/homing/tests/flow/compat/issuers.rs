//! An OIDC issuer rule in a fleet whose relay and members do not know such notices.

use homing_testing::{ReservedPort, skip, until};

use super::{Builds, started};
use crate::flow::fleet::{expose_echo, invite, open, set_policy, until_refused, until_state};
use crate::support::{Home, relay_in};

#[test]
fn an_issuer_notice_does_no_harm_to_old_daemons() {
    let Some(builds) = Builds::find() else { return };
    if Home::of(&builds.old).run(&["fleet", "--help"]).code != 0 {
        return skip("a mixed fleet", "the old release has no fleets");
    }
    let (_relay, url) = relay_in(Home::of(&builds.old));
    let admin = started(Home::of(&builds.new), "admin", &["--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let join = |name| {
        let token = invite(&admin, &["--tag", "worker"]);
        let member = started(Home::of(&builds.old), name, &["--join", &token]);
        until_state(&member, "member");
        member
    };
    let (mut early, closed) = (join("early"), ReservedPort::any());
    expose_echo(&early, &["echo", "secret"]);
    let issuer = format!("http://{}", closed.address());
    admin.json(&["fleet", "trust-issuer", &issuer, "--claim", "sub=worker", "--tag", "worker"]);

    println!("old daemons still join, and apply the notices that follow");
    let late = join("late");
    let rule = "from = 'tag:worker'\nto = 'tag:worker'\nservices = ['echo']";
    set_policy(&admin, &format!("default = 'deny'\n[[rule]]\n{rule}\n"));
    until_refused(&late, "early.research", "secret", "policy_denied");

    println!("an old daemon restarts with what it has stored");
    early.kill();
    let early = started(early, "early", &[]);
    until_state(&early, "member");
    until("the stream opens", || open(&late, "early.research", "echo"));
    assert_eq!(early.run(&["audit", "verify"]).code, 0);
    admin.until_ok(&["fleet", "remove", &late.node_id()]);
    until_state(&late, "removed");
}
