//! Client methods for the audit log; see [`super`] for their errors.

use super::{Client, with_query};
use crate::audit::{AuditConsistency, AuditLog, AuditProof, AuditQuery, VerifiedProof};
use crate::error::ApiError;
use crate::operations as op;

impl Client {
    /// Returns one page of the audit log.
    pub async fn audit_log(&self, query: &AuditQuery) -> Result<AuditLog, ApiError> {
        let start = query.start.map(|start| start.to_string());
        let limit = query.limit.map(|limit| limit.to_string());
        let since = query.since.map(|since| since.to_string());
        let query = [
            ("start", start.as_deref()),
            ("limit", limit.as_deref()),
            ("kind", query.kind.as_deref()),
            ("subject", query.subject.as_deref()),
            ("since", since.as_deref()),
            ("reverse", query.reverse.then_some("true")),
        ];
        self.fetch(&with_query(op::AUDIT, &query)).await
    }

    /// Creates a proof of one entry.
    pub async fn audit_proof(&self, index: u64) -> Result<AuditProof, ApiError> {
        self.fetch(&op::AUDIT_PROOF.replace("{index}", &index.to_string())).await
    }

    /// Verifies a proof from any agent's log, or fails with `audit_chain_broken`.
    pub async fn verify_proof(&self, proof: &AuditProof) -> Result<VerifiedProof, ApiError> {
        self.post(op::AUDIT_VERIFY, proof).await
    }

    /// Proves that the log extends its first `old` entries.
    pub async fn audit_consistency(&self, old: u64) -> Result<AuditConsistency, ApiError> {
        self.fetch(&format!("{}?old={old}", op::AUDIT_CONSISTENCY)).await
    }
}
