//! Client methods for references; see [`super`] for their errors.

use super::{Client, with_query};
use crate::agent::Done;
use crate::error::ApiError;
use crate::operations as op;
use crate::references::{
    KeepReference, PublishReference, Reference, ReferenceHistory, ReferenceList, ReferenceRecord,
    ReferenceRequest, ReferenceResolution, ResolveReference, TakeReference,
};

impl Client {
    /// Lists this agent's references and those it keeps for others.
    pub async fn references(&self) -> Result<ReferenceList, ApiError> {
        self.fetch(op::REFERENCES).await
    }

    /// Publishes a new value for a reference.
    pub async fn publish_reference(
        &self,
        request: &PublishReference,
    ) -> Result<Reference, ApiError> {
        self.post(op::REFERENCE_PUBLISH, request).await
    }

    /// Looks up and verifies the latest version of a reference.
    pub async fn resolve_reference(
        &self,
        request: &ResolveReference,
    ) -> Result<ReferenceResolution, ApiError> {
        self.post(op::REFERENCE_RESOLVE, request).await
    }

    /// Re-signs and announces a reference.
    pub async fn renew_reference(&self, name: &str) -> Result<Reference, ApiError> {
        self.post(op::REFERENCE_RENEW, &ReferenceRequest { name: name.to_owned() }).await
    }

    /// Withdraws a reference permanently.
    pub async fn withdraw_reference(&self, name: &str) -> Result<Reference, ApiError> {
        self.post(op::REFERENCE_WITHDRAW, &ReferenceRequest { name: name.to_owned() }).await
    }

    /// Starts or stops announcing another agent's reference.
    pub async fn keep_reference(&self, reference: &str, keep: bool) -> Result<Done, ApiError> {
        let request = KeepReference { reference: reference.to_owned(), keep };
        self.post(op::REFERENCE_KEEP, &request).await
    }

    /// Imports and announces a reference signed elsewhere, given as base64 of its wire format.
    pub async fn take_reference(&self, signed: &str) -> Result<Done, ApiError> {
        let request = TakeReference { signed: signed.to_owned() };
        self.post(op::REFERENCE_TAKE, &request).await
    }

    /// Lists the past values of one of this agent's references.
    pub async fn reference_history(&self, name: &str) -> Result<ReferenceHistory, ApiError> {
        self.fetch(&with_query(op::REFERENCE_HISTORY, &[("name", Some(name))])).await
    }

    /// Returns the signed record of a locally known reference.
    pub async fn export_reference(&self, reference: &str) -> Result<ReferenceRecord, ApiError> {
        self.fetch(&with_query(op::REFERENCE_EXPORT, &[("reference", Some(reference))])).await
    }
}
