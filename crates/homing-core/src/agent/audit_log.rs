//! Creates audit log entries; each [`Output::Audit`] precedes the outputs that announce the change.

use homing_types::permit::describe_limits;
use homing_types::{Certificate, InstanceId, NodeId, Record, Reference, Scope, Service};

use super::context::Context;
use crate::audit::Hash;
use crate::audit::entry::{EvidenceVerdict, Fact, KeyEvent, ReferenceUpdate, TrustChange};
use crate::audit::limits::FIELD_BYTES_MAX;
use crate::io::{Output, TrustState, Version};

impl<P> Context<'_, P> {
    /// Appends a fact to the audit log.
    pub(super) fn audit(&mut self, fact: Fact) {
        self.output(Output::Audit { time: self.now.wall, fact: Box::new(fact) });
    }

    pub(super) fn audit_evidence(&mut self, verdict: EvidenceVerdict) {
        self.audit(Fact::Evidence(verdict));
    }

    pub(super) fn audit_trust(&mut self, peer: NodeId, from: TrustState, to: TrustState) {
        let pair = self.statements.trust.pair(peer);
        let ours = pair.and_then(|p| p.ours.as_ref()).map(|s| Hash::digest(s.bytes()));
        let theirs = pair.and_then(|p| p.theirs.as_ref()).map(|s| Hash::digest(s.bytes()));

        let consent = pair.and_then(|p| p.ours.as_ref()).filter(|s| s.consents(self.now));
        let field = |mut text: String| {
            text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
            (!text.is_empty()).then_some(text)
        };
        let limits = consent.and_then(|s| field(describe_limits(s.limits())));
        let services = consent.and_then(|s| match s.approved_scope() {
            Scope::All => Some("all".to_owned()),
            Scope::Only(only) => {
                field(only.iter().map(Service::as_str).collect::<Vec<_>>().join(", "))
            }
        });

        let (from, to) = (from.label().into(), to.label().into());
        self.audit(Fact::Trust(TrustChange { peer, from, to, ours, theirs, limits, services }));
    }

    /// Logs a new version or the withdrawal of a reference.
    pub(super) fn audit_reference(&mut self, version: &Version, reference: &Reference) {
        let record = &reference.record;
        let update = ReferenceUpdate {
            name: version.ipns.to_string(),
            sequence: version.sequence,
            previous: version.previous.clone(),
            value: if version.withdrawn { String::new() } else { version.value.clone() },
            timestamp: version.at,
            signature: record.signature().to_vec(),
            record: Hash::digest(record.bytes()),
            label: reference.owner().map(|(_, name)| name.to_string()),
        };
        self.audit(Fact::Reference(update));
    }

    pub(super) fn audit_equivocation(&mut self, first: &Record, second: &Record) {
        let both = [first.bytes(), second.bytes()].concat();
        let verdict = EvidenceVerdict {
            subject: first.node_id(),
            evidence: "record_equivocation".into(),
            digest: Hash::digest(&both),
            verdict: format!("two records of sequence {}", first.sequence.0),
        };
        self.audit(Fact::Evidence(verdict));
    }

    /// Logs that this agent or a peer has a new key.
    pub(super) fn audit_certificate(&mut self, certificate: &Certificate, was_stolen: bool) {
        let verdict = match (certificate.generation(), was_stolen) {
            _ if certificate.is_retirement() => "retired".to_owned(),
            (generation, true) => format!("generation {generation}, after a theft"),
            (generation, false) => format!("generation {generation}"),
        };
        self.audit_evidence(EvidenceVerdict {
            subject: certificate.root().node_id(),
            evidence: "key_certificate".into(),
            digest: Hash::digest(certificate.bytes()),
            verdict,
        });
    }

    pub(super) fn audit_instance(&mut self, event: String, instance: InstanceId) {
        let event = KeyEvent {
            event,
            purpose: "instance".into(),
            key: None,
            digest: Some(Hash::digest(&instance.0)),
        };
        self.audit(Fact::Key(event));
    }
}
