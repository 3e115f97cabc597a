//! Creates audit log entries; each [`Output::Audit`] precedes the outputs that announce the change.

use homing_base::{InstanceId, IpnsRecord, NodeId, Now, Record};

use super::Agent;
use crate::audit::Hash;
use crate::audit::entry::{
    EvidenceVerdict, Fact, KeyEvent, RecordChange, ReferenceUpdate, RoleChange, TrustChange,
    endpoints_digest,
};
use crate::io::{Output, TrustState, Version};

impl Agent {
    /// Appends a fact to the audit log.
    pub(super) fn audit(&mut self, now: Now, fact: Fact) {
        self.outputs.push_back(Output::Audit { time: now.wall, fact: Box::new(fact) });
    }

    /// Logs this agent's record when its endpoints change or it is withdrawn.
    pub(super) fn audit_record(&mut self, now: Now, record: &Record) {
        let new = endpoints_digest(record);
        let old = self.audited_endpoints.replace(new);
        if old == Some(new) && record.withdrawn.is_none() {
            return;
        }
        let (sequence, withdrawn) = (record.sequence.0, record.withdrawn);
        let record = Hash::digest(record.bytes());
        self.audit(now, Fact::Record(RecordChange { sequence, old, new, record, withdrawn }));
    }

    pub(super) fn audit_trust(&mut self, now: Now, peer: NodeId, from: TrustState, to: TrustState) {
        let pair = self.trust.pair(peer);
        let ours = pair.and_then(|p| p.ours.as_ref()).map(|s| Hash::digest(s.bytes()));
        let theirs = pair.and_then(|p| p.theirs.as_ref()).map(|s| Hash::digest(s.bytes()));
        let (from, to) = (from.label().into(), to.label().into());
        self.audit(now, Fact::Trust(TrustChange { peer, from, to, ours, theirs }));
    }

    /// Logs a new version or the withdrawal of a reference.
    pub(super) fn audit_reference(&mut self, now: Now, version: &Version, record: &IpnsRecord) {
        let update = ReferenceUpdate {
            name: version.ipns.to_string(),
            sequence: version.sequence,
            previous: version.previous.clone(),
            value: if version.withdrawn { String::new() } else { version.value.clone() },
            timestamp: version.at,
            signature: record.signature().to_vec(),
            record: Hash::digest(record.bytes()),
        };
        self.audit(now, Fact::Reference(update));
    }

    pub(super) fn audit_equivocation(&mut self, now: Now, first: &Record, second: &Record) {
        let both = [first.bytes(), second.bytes()].concat();
        let verdict = EvidenceVerdict {
            subject: first.node_id(),
            evidence: "record_equivocation".into(),
            digest: Hash::digest(&both),
            verdict: format!("two records of sequence {}", first.sequence.0),
        };
        self.audit(now, Fact::Evidence(verdict));
    }

    pub(super) fn audit_instance(&mut self, now: Now, event: String, instance: InstanceId) {
        let event = KeyEvent {
            event,
            purpose: "instance".into(),
            key: None,
            digest: Some(Hash::digest(&instance.0)),
        };
        self.audit(now, Fact::Key(event));
    }

    pub(super) fn audit_role(&mut self, now: Now, role: &str, on: bool) {
        self.audit(now, Fact::Role(RoleChange { role: role.into(), on }));
    }
}
