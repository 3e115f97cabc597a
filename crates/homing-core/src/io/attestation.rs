//! Commands and outputs of attestation. The shell fetches and verifies evidence; the core decides
//! when it is needed and what it allows.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::attestation::{Appraisal, EvidenceKind, Requirement};
use homing_types::{InstanceId, NodeId, Now, Service, Wall};

use crate::audit::Hash;
use crate::audit::entry::EvidenceVerdict;

/// Each service's requirement, or an error if they are unknown. An error blocks every service.
pub type ServiceRequirements = Result<BTreeMap<Service, Requirement>, String>;

/// A command that concerns attestation.
#[derive(Clone, Debug)]
pub enum AttestationCommand {
    /// Delivers the result of a challenge.
    Report(Box<Report>),
    /// Logs a verdict that does not affect access.
    Log(EvidenceVerdict),
    /// Sets the digest of this agent's evidence in its record.
    Publish(Option<[u8; 32]>),
    /// Replaces the requirements of the local services.
    Require(ServiceRequirements),
    /// Has a peer challenged for what the publisher of some stored content requires.
    RequireForCopy {
        /// The peer that wants the content.
        peer: NodeId,
        /// The requirements.
        required: Vec<Requirement>,
    },
    /// Reports the lasting requirement that the owner has chosen, which replaces a lost one.
    Decide(Service, Option<Requirement>),
}

/// Work for the shell.
#[derive(Clone, Debug)]
pub enum AttestationRequest {
    /// Challenges a peer. The shell always answers with [`AttestationCommand::Report`].
    Challenge(Challenge),
    /// Resets the streams for which [`crate::Agent::stream_objection`] returns a reason.
    Enforce {
        /// The peer whose streams to check, or `None` for all.
        peer: Option<NodeId>,
    },
}

/// A request for evidence from one instance of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Challenge {
    /// The peer to challenge.
    pub peer: NodeId,
    /// The instance that must sign the answer.
    pub instance: InstanceId,
    /// The endpoint that the connection must lead to.
    pub endpoint: InstanceId,
    /// The kinds to ask for.
    pub kinds: BTreeSet<EvidenceKind>,
    /// The time from which the evidence's age is measured.
    pub started: Now,
}

/// The result of a challenge.
#[derive(Clone, Debug)]
pub struct Report {
    /// The challenge that was sent.
    pub challenge: Challenge,
    /// The digest of the peer's statement; `None` if it did not answer.
    pub digest: Option<Hash>,
    /// The verified evidence, or the reasons for its absence.
    pub appraisal: Appraisal,
}

/// Whether a peer's evidence meets its requirements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvidenceStatus {
    /// The current instance has not been asked for the required kinds.
    Unchecked,
    /// The requirements are met, or there are none.
    Verified,
    /// The requirements are not met, for this reason.
    Rejected(String),
    /// The evidence met the requirements but is too old.
    Expired,
}

impl EvidenceStatus {
    /// Returns the machine-readable name.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Verified => "verified",
            Self::Rejected(_) => "rejected",
            Self::Expired => "expired",
        }
    }

    /// Returns the reason for denying access, if there is one.
    #[must_use]
    pub fn objection(&self) -> Option<&str> {
        match self {
            Self::Unchecked => Some("evidence from the current instance has not arrived yet"),
            Self::Verified => None,
            Self::Rejected(reason) => Some(reason),
            Self::Expired => Some("the evidence has expired and was not renewed"),
        }
    }
}

/// The attestation state of one peer.
#[derive(Clone, Debug)]
pub struct AttestationView {
    /// The peer's node ID.
    pub peer: NodeId,
    /// The verdict.
    pub status: EvidenceStatus,
    /// The reason for the verdict.
    pub reason: String,
    /// The requirements of our grant and of the services that the peer has called.
    pub required: Vec<Requirement>,
    /// The latest report on the current instance.
    pub report: Option<Report>,
    /// When a positive verdict expires.
    pub expires: Option<Wall>,
}
