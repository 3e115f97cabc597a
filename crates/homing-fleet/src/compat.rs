//! Released names that only embedders need, and the trait that they can implement.

pub(crate) mod daemon;
mod views;

use homing_api::ApiError;
use homing_base::fleet::Token;

use crate::startup::{Credential, environment_credential};

/// Works like [`environment_credential`], but refuses a join code.
pub fn environment_token() -> Result<Option<Token>, ApiError> {
    environment_credential()?.map(Credential::into_token).transpose()
}
