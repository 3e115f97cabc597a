//! Stands in for the registry in a build without the `registry` feature, which cannot enable it.

use std::net::SocketAddr;

use homing_api::ApiError;
use homing_api::agent::ServedRegistry;
use homing_base::{IdentityKey, Service};
use homing_home::config::RegistrySettings;
use homing_home::config::features::missing;
use homing_home::home::Home;
use homing_streams::dialer::Dialer;

/// Stands in for a served registry in a build without the registry.
pub struct RegistryRole {
    /// What the daemon's status would say about the registry.
    pub facts: ServedRegistry,
}

/// Stands in for a registry that is ready to serve, and has no values in this build.
pub enum BoundRegistry {}

impl BoundRegistry {
    /// Returns `None`, because this build cannot serve a registry.
    pub async fn open(_: &RegistrySettings, _: &Home) -> Result<Option<Self>, RegistryStartError> {
        Ok(None)
    }

    /// Mirrors the method that names the registry's service, and is unreachable in this build.
    pub fn service(&self) -> Service {
        match *self {}
    }

    /// Mirrors the method that starts the registry, and is unreachable in this build.
    pub fn serve(
        self,
        _: &Dialer,
        _: impl Sized,
        _: impl Sized,
        _: impl Sized,
        _: impl Sized,
    ) -> RegistryRole {
        match self {}
    }
}

/// Accepts any settings, because this build starts no registry.
pub async fn check(_: &RegistrySettings, _: &Home) -> Result<(), RegistryStartError> {
    Ok(())
}

/// Rejects every card URL, because this build lacks the registry.
pub fn check_card_url(_: &str) -> Result<(), ApiError> {
    Err(missing("registry").hint("omit the URL to serve the card to trusted peers"))
}

/// Rejects every card, because checking one needs the registry.
pub fn check_card(_: &str) -> Result<(), String> {
    Err(missing("registry").message)
}

/// Always fails, because signing a card needs the registry.
pub fn sign_card(_: &str, _: &IdentityKey) -> Result<String, String> {
    Err(missing("registry").message)
}

/// Returns `None`, because this build cannot sign cards.
pub fn renew_card(_: &str, _: &IdentityKey) -> Option<String> {
    None
}

/// An error while starting the registry role.
#[derive(Debug, thiserror::Error)]
#[error("this build has no registry")]
pub struct RegistryStartError;

impl RegistryStartError {
    #[doc(hidden)]
    pub fn of_bind(_: SocketAddr, _: std::io::Error) -> Self {
        Self
    }
}

impl From<&RegistryStartError> for ApiError {
    fn from(_: &RegistryStartError) -> Self {
        missing("registry")
    }
}
