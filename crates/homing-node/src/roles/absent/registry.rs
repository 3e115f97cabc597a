//! Stands in for the registry in a build without the `registry` feature, which cannot enable it.

use std::net::SocketAddr;

use homing_api::ApiError;
use homing_api::agent::ServedRegistry;
use homing_base::{IdentityKey, Service};

use crate::handles::dialer::Dialer;
use crate::resources::config::RegistryConfig;
use crate::resources::config::features::missing;
use crate::resources::home::Home;

pub(crate) struct RegistryRole {
    pub(crate) facts: ServedRegistry,
}

pub(crate) enum BoundRegistry {}

impl BoundRegistry {
    pub(crate) async fn open(
        _: &RegistryConfig,
        _: &Home,
    ) -> Result<Option<Self>, RegistryStartError> {
        Ok(None)
    }

    pub(crate) fn service(&self) -> Service {
        match *self {}
    }

    pub(crate) fn serve(self, _: &Dialer, _: impl Sized, _: impl Sized) -> RegistryRole {
        match self {}
    }
}

pub(crate) async fn check(_: &RegistryConfig, _: &Home) -> Result<(), RegistryStartError> {
    Ok(())
}

pub(crate) fn check_card_url(_: &str) -> Result<(), ApiError> {
    Err(missing("registry").hint("omit the URL to serve the card to trusted peers"))
}

pub(crate) fn check_card(_: &str) -> Result<(), String> {
    Err(missing("registry").message)
}

pub(crate) fn sign_card(_: &str, _: &IdentityKey) -> Result<String, String> {
    Err(missing("registry").message)
}

pub(crate) fn renew_card(_: &str, _: &IdentityKey) -> Option<String> {
    None
}

/// An error while starting the registry role.
#[derive(Debug, thiserror::Error)]
#[error("this build has no registry")]
pub struct RegistryStartError;

impl RegistryStartError {
    pub(crate) fn of_bind(_: SocketAddr, _: std::io::Error) -> Self {
        Self
    }
}

impl From<&RegistryStartError> for ApiError {
    fn from(_: &RegistryStartError) -> Self {
        missing("registry")
    }
}
