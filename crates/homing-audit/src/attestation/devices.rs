//! Collects evidence from this machine's devices. Everything here blocks.

use std::path::Path;
use std::sync::Arc;

use homing_api::{ApiError, Code, HOMING};
use homing_attest::binding::{Freshness, Subject};
use homing_attest::collateral::Cache;
use homing_attest::producer::Search;
use homing_attest::statement::{Source, Statement, kind_of};
use homing_attest::tpm::Tpm;
use homing_attest::{Platform, Roots};
use homing_home::config::AttestSettings;
use homing_os::random::random_seed;
use homing_streams::attestation::wire::Outcome;
use homing_types::attestation::{Appraisal, EvidenceKind};
use homing_types::{AgentRecord, IdentityKey, InstanceId, Seq, Wall};

/// The sources of hardware evidence. None is opened until evidence of its kind is needed.
pub(super) struct Devices {
    pub(super) tpm: Arc<Tpm>,
    azure_url: Option<String>,
}

impl Devices {
    pub(super) fn new(settings: &AttestSettings) -> Self {
        let tcti = settings.tcti.clone().or_else(|| std::env::var("TPM2TOOLS_TCTI").ok());
        let tpm = Arc::new(Tpm::new(tcti.unwrap_or_else(|| Tpm::DEFAULT_TCTI.to_owned())));
        Self { tpm, azure_url: settings.azure_url.clone() }
    }

    /// Collects the requested evidence, and records why any is unavailable. `software` is the
    /// software statement, if one was requested.
    pub(super) fn collect(
        &self,
        subject: Subject,
        kinds: &[EvidenceKind],
        software: Option<Outcome>,
    ) -> Statement {
        let mut platforms = Platform::ALL.to_vec();
        platforms.retain(|platform| kinds.contains(&kind_of(*platform)));
        let azure_url = self.azure_url.as_deref();
        let found = Search { platforms: &platforms, tpm: &self.tpm, azure_url }.run();
        let mut sources: Vec<_> = found.producers.iter().map(|p| Source::Device(&**p)).collect();
        sources.extend(kinds.contains(&EvidenceKind::Tpm).then_some(Source::Tpm(&self.tpm)));
        sources.extend(software.iter().flatten().map(|signed| Source::Software(signed)));
        let mut statement = Statement::produce(subject, &sources);
        for platform in platforms {
            let probes = || found.probes.iter().filter(|probe| probe.platform == platform);
            let reasons: Option<Vec<_>> = probes()
                .map(|probe| Some(format!("{}: {}", probe.path.display(), probe.problem.as_ref()?)))
                .collect();
            statement.unavailable.extend(reasons.map(|all| (kind_of(platform), all.join(", "))));
        }
        if let Some(Err(reason)) = software {
            statement.unavailable.insert(EvidenceKind::Software, reason);
        }
        statement
    }
}

/// Fails with everything that was tried if a statement has no evidence.
pub(super) fn expect_evidence(statement: &Statement) -> Result<(), ApiError> {
    if !statement.parts.is_empty() {
        return Ok(());
    }
    let tried: Vec<_> =
        statement.unavailable.iter().map(|(kind, why)| format!("{kind}: {why}")).collect();
    Err(ApiError::new(Code::NotFound, "no attestation hardware was found")
        .why(tried.join("\n"))
        .hint(format!("for a weaker statement without hardware: {HOMING} attest --software")))
}

/// Produces hardware evidence for a throwaway identity and verifies it with the collateral in
/// `home`. This needs no daemon, and nothing is stored or published.
///
/// # Errors
/// `not_found` if the machine has no source of evidence.
pub fn measure_machine(
    now: Wall,
    settings: &AttestSettings,
    home: &Path,
) -> Result<Appraisal, ApiError> {
    let key = IdentityKey::from_seed(random_seed());
    let record = AgentRecord::new(key.public(), InstanceId(key.public().0), Seq(1), now);
    let subject = Subject {
        record: record.sign(&key).expect("an empty record is within the limits"),
        freshness: Freshness::Challenge { nonce: random_seed(), channel: [0; 32] },
        issued: now,
    };
    let devices = Devices::new(settings);
    let statement = devices.collect(subject, EvidenceKind::ALL, None);
    expect_evidence(&statement)?;
    let collateral = Cache::in_home(home).load().unwrap_or_default();
    Ok(statement.appraise(now, &Roots::vendors(), &collateral))
}
