//! Tests a policy rule that requires attestation.

use homing_testing::until;

use super::*;
use homing_testing::swtpm::Swtpm;

#[test]
fn a_rule_with_a_requirement_admits_only_attested_members() {
    let Some(tpm) = Swtpm::start() else { return };
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &[]);
    let host = |name: &str, setting: [&str; 2]| {
        let mut home = Home::new();
        home.json(&[["config", "set"], setting].concat());
        home.start(&[&["--hostname", name, "--join", token.as_str()], &LOOPBACK[..]].concat());
        home
    };
    let attested = host("attested", ["attest.tcti", tpm.tcti().as_str()]);
    let silent = host("silent", ["attest.respond", "false"]);
    let rule = "default = \"deny\"\n[[rule]]\nfrom = \"*\"\nto = \"*\"\nservices = [\"db\"]\n";
    set_policy(&fleet.admin, rule);
    expose_echo(&fleet.admin, &["db"]);
    let stream = until("the stream opens", || open(&silent, "laptop.research", "db"));

    let key = text(&attested.json(&["attest"])["own"]["claims"][0]["measurements"]["ak"]);
    set_policy(&fleet.admin, &format!("{rule}require = \"tpm,ak={key}\"\n"));
    wait_until_closed(&stream);
    until_refused(&silent, "laptop.research", "db", "attestation_rejected");
    until("the stream opens", || open(&attested, "laptop.research", "db"));
}
