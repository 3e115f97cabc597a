//! Stands in for attestation in a build without the `attestation` feature.
//!
//! Requirements stay in force and every challenge fails, so whatever requires evidence is denied.

use std::path::Path;
use std::sync::Arc;

use homing_base::attestation::Appraisal;
use homing_core::Command;
use homing_core::io::{AttestationCommand, Challenge, Report};

use crate::handles::agent::AgentHandle;
use crate::handles::dialer::Dialer;
use crate::resources::config::features::missing;
use crate::resources::config::{ConfigError, Layers, Setting};
use crate::resources::home::Home;
use crate::roles::attestation_file::StateFile;

pub(crate) struct Attester {
    pub(crate) file: StateFile,
    pub(crate) verifier: Arc<Verifier>,
}

impl Attester {
    pub(crate) fn start(dialer: &Dialer, _: &[Setting], home: &Home) -> Arc<Self> {
        let file = StateFile::load(home.dir(), dialer.agent.clone(), &dialer.health);
        let publishes = file.state().is_ok_and(|state| state.publish);
        dialer.health.set("attestation_failed", publishes, || missing("attestation").message);
        Arc::new(Self { file, verifier: Arc::new(Verifier(dialer.agent.clone())) })
    }
}

pub(crate) struct Verifier(AgentHandle);

impl Verifier {
    pub(crate) fn spawn_challenge(&self, challenge: Challenge) {
        let (agent, appraisal) =
            (self.0.clone(), Appraisal::failed(&missing("attestation").message));
        let report =
            AttestationCommand::Report(Box::new(Report { challenge, digest: None, appraisal }));
        self.0.spawn(async move { drop(agent.raw_command(Command::Attestation(report)).await) });
    }
}

pub(crate) fn defects(_: &Layers, _: &Path) -> Vec<ConfigError> {
    Vec::new()
}
