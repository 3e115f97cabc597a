//! Stands in for attestation in a build without the `attestation` feature.
//!
//! Requirements stay in force and every challenge fails, so whatever requires evidence is denied.

use std::path::Path;
use std::sync::Arc;

use homing_base::attestation::Appraisal;
use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_core::io::{AttestationCommand, Challenge, Report};
use homing_home::config::features::missing;
use homing_home::config::{AttestSettings, ConfigError, Layers};
use homing_home::home::Home;
use homing_streams::dialer::Dialer;

use crate::attestation_file::StateFile;

/// Stands in for the attester in a build that cannot produce evidence.
pub struct Attester {
    /// The saved attestation state, whose requirements apply in this build too.
    pub file: StateFile,
    /// The stand-in that fails every challenge.
    pub verifier: Arc<Verifier>,
}

impl Attester {
    /// Loads the saved state, and raises `attestation_failed` if it asks to publish evidence.
    pub fn start(dialer: &Dialer, _: &AttestSettings, home: &Home) -> Arc<Self> {
        let file = StateFile::load(home.dir(), dialer.agent.clone(), &dialer.health);
        let publishes = file.state().is_ok_and(|state| state.publish);
        dialer.health.set("attestation_failed", publishes, || missing("attestation").message);
        Arc::new(Self { file, verifier: Arc::new(Verifier(dialer.agent.clone())) })
    }
}

/// Stands in for the verifier in a build that cannot check evidence.
pub struct Verifier(AgentHandle);

impl Verifier {
    /// Reports the challenge to the core as failed, without contacting the peer.
    pub fn spawn_challenge(&self, challenge: Challenge) {
        let (agent, appraisal) =
            (self.0.clone(), Appraisal::failed(&missing("attestation").message));
        let report =
            AttestationCommand::Report(Box::new(Report { challenge, digest: None, appraisal }));
        self.0.spawn(async move { drop(agent.raw_command(Command::Attestation(report)).await) });
    }
}

/// Reports no defects, because this build does not use the attestation settings.
pub fn defects(_: &Layers, _: &AttestSettings, _: &Path) -> Vec<ConfigError> {
    Vec::new()
}
