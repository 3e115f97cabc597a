//! Hardware evidence inside an agent's statement.

use homing_types::attestation::Requirement;

use super::NOW;
use super::vendors::{Machine, Variant};
use crate::Platform::{self, Nitro, Nvidia, Sgx, Snp, Tdx};
use crate::binding::{Freshness, Subject};
use crate::producer::Producer;
use crate::statement::tests::subject;
use crate::statement::{Source, Statement, kind_of};
use crate::{Collateral, Roots};

const MISMATCH: &str = crate::binding::MISMATCH;

struct Host(Vec<Machine>);

impl Host {
    fn new(platforms: &[Platform], variant: Variant) -> Self {
        Self(platforms.iter().map(|platform| Machine::new(*platform, variant)).collect())
    }

    fn attest(&self, subject: Subject) -> Statement {
        let sources: Vec<_> = self.0.iter().map(|machine| Source::Device(machine)).collect();
        Statement::produce(subject, &sources)
    }

    /// Checks a statement against a requirement for all of this host's platforms.
    fn check(&self, statement: &Statement, terms: &str) -> Result<(), String> {
        let (mut roots, mut collateral, mut kinds) =
            (Roots::vendors(), Collateral::default(), String::new());
        for machine in &self.0 {
            machine.add_root_to(&mut roots);
            collateral.merge(machine.collateral.clone());
            kinds.extend([machine.platform().as_str(), ","]);
        }
        let requirement: Requirement = (kinds + terms).parse().unwrap();
        statement.appraise(NOW, &roots, &collateral).check(Some(&requirement))
    }

    #[track_caller]
    fn assert_refused(&self, statement: &Statement, reason: &str) {
        let error = self.check(statement, "").unwrap_err();
        assert!(error.contains(reason), "expected {reason:?} in {error:?}");
    }
}

#[test]
fn evidence_counts_for_one_agent_instance_challenge_and_connection() {
    let challenge = |nonce, channel| Subject {
        freshness: Freshness::Challenge { nonce: [nonce; 32], channel: [channel; 32] },
        ..subject(1, 2)
    };
    for platform in Platform::ALL {
        let host = Host::new(&[platform], Variant::Healthy);
        let statement = host.attest(subject(1, 2));
        host.check(&statement, "").unwrap();
        for subject in [subject(7, 2), subject(1, 7), challenge(7, 4), challenge(3, 7)] {
            host.assert_refused(&Statement { subject, ..statement.clone() }, MISMATCH);
        }
    }
}

#[test]
fn evidence_does_not_pass_for_another_type() {
    let hosts = Platform::ALL.map(|platform| (platform, Host::new(&[platform], Variant::Healthy)));
    for (actual, host) in &hosts {
        let mut statement = host.attest(subject(1, 2));
        for (claimed, verifier) in hosts.iter().filter(|(other, _)| other != actual) {
            statement.parts[0].kind = kind_of(*claimed);
            verifier.assert_refused(&statement, &format!("found {actual}"));
        }
    }
}

#[test]
fn a_gpu_report_counts_only_with_the_cpu_evidence_that_commits_to_it() {
    for cpu in [Tdx, Sgx, Snp, Nitro] {
        let host = Host::new(&[Nvidia, cpu], Variant::Healthy);
        let statement = host.attest(subject(1, 2));
        host.check(&statement, "").unwrap();
        // The second report even has the right nonce, as if another host had been asked for it.
        for foreign in [host.attest(subject(7, 8)), host.attest(subject(1, 2))] {
            let parts = vec![foreign.parts[0].clone(), statement.parts[1].clone()];
            host.assert_refused(&Statement { parts, ..statement.clone() }, MISMATCH);
        }
    }
}

#[test]
fn a_requirement_fails_closed() {
    for (platform, variant, reason) in [
        (Tdx, Variant::Debug, "debug mode"),
        (Nitro, Variant::Debug, "debug mode"),
        (Nvidia, Variant::UnauthorizedResponder, "revocation not checked"),
        (Snp, Variant::OutdatedTcb, "AMD-SB-3019"),
        (Sgx, Variant::OutdatedTcb, "OutOfDate"),
    ] {
        let host = Host::new(&[platform], variant);
        let statement = host.attest(subject(1, 2));
        host.assert_refused(&statement, reason);
        assert_eq!(
            host.check(&statement, "allow-advisories").is_ok(),
            variant == Variant::OutdatedTcb
        );
    }
}
