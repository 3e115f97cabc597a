//! Released names that Homing itself does not use.

use homing_api::ApiError;
use homing_api::fleets::{PolicyVerdict, TestPolicy};
use homing_base::fleet::Token;
use homing_system::boxed;

use crate::admin::Admin;
use crate::startup::{Credential, environment_credential};

impl Admin<'_> {
    /// Explains the policy's verdict, assuming that any required attestation succeeds.
    #[boxed]
    pub async fn test_policy(&self, request: &TestPolicy) -> Result<PolicyVerdict, ApiError> {
        Ok(self.explain_policy(request, None).await?.verdict)
    }
}

/// Works like [`environment_credential`], but refuses a join code.
pub fn environment_token() -> Result<Option<Token>, ApiError> {
    environment_credential()?.map(Credential::into_token).transpose()
}
