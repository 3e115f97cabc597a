//! Operations on exposed services and the agent card.

use homing_api::ApiError;
use homing_api::agent::Done;
use homing_api::cards::{PublishCardRequest, PublishedCard};
use homing_api::exposures::{ExposeRequest, Exposed, FullExposeRequest, FullServices, Services};
use homing_base::Service;
use homing_control::agent::uninterrupted;
use homing_proxy::exposure::{HeldExposure, HoldOptions};

use crate::node::Node;

impl Node {
    /// Exposes a program, socket or directory until it is removed. The call is idempotent.
    ///
    /// # Errors
    /// `usage` for an invalid target, `already_exists` if the name is taken, `limit_reached`,
    /// `config_invalid` if `services.json` is damaged, or `disk_full`.
    pub async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        self.full_expose(request.into()).await
    }

    /// Works like [`Node::expose`], and can let callers' MCP roots reach the server.
    ///
    /// # Errors
    /// Those of [`Node::expose`].
    pub async fn full_expose(&self, request: FullExposeRequest) -> Result<Exposed, ApiError> {
        let exposures = self.shared.exposures.clone();
        uninterrupted(async move { exposures.expose(request).await }).await?
    }

    /// Exposes a service until the returned guard is dropped.
    ///
    /// # Errors
    /// Those of [`Node::expose`], and `already_exists` even for an identical service.
    pub async fn expose_held(
        &self,
        request: ExposeRequest,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        self.shared.exposures.expose_held(request.into(), HoldOptions::default()).await
    }

    /// Removes a service and its attestation requirement, and resets its streams.
    ///
    /// # Errors
    /// `not_found`; `already_exists` if it is declared; or `disk_full`
    /// or `permission_denied`, in which case the service remains.
    pub async fn unexpose(&self, name: &Service) -> Result<Done, ApiError> {
        let exposures = self.shared.exposures.clone();
        let service = name.clone();
        let done = uninterrupted(async move { exposures.unexpose(&service).await }).await??;
        self.shared.attester.file.update(|state| drop(state.services.remove(name))).await?;
        Ok(done)
    }

    /// Lists the exposed services by name.
    ///
    /// # Errors
    /// `config_invalid` if `services.json` is damaged.
    pub fn services(&self) -> Result<Services, ApiError> {
        Ok(self.full_services()?.list)
    }

    /// Works like [`Node::services`], and says which services receive callers' MCP roots.
    ///
    /// # Errors
    /// Those of [`Node::services`].
    pub fn full_services(&self) -> Result<FullServices, ApiError> {
        self.shared.exposures.services()
    }

    /// Works like [`Node::full_services`], and checks each header file and who can spend with it.
    ///
    /// # Errors
    /// Those of [`Node::services`].
    pub async fn inspect_services(&self) -> Result<FullServices, ApiError> {
        let mut services = self.full_services()?;
        for file in services.header_files.iter_mut().flatten() {
            self.shared.exposures.inspect(file).await?;
        }
        Ok(services)
    }

    /// Publishes or withdraws a card, and waits for the record to reflect the change.
    ///
    /// # Errors
    /// `usage` if the card is too large or not a JSON object, or if the URL is invalid.
    pub async fn publish_card(&self, request: PublishCardRequest) -> Result<Done, ApiError> {
        self.shared.cards.publish_card(request).await
    }

    /// Returns the published card.
    ///
    /// # Errors
    /// `not_found` if there is none.
    pub async fn published_card(&self) -> Result<PublishedCard, ApiError> {
        self.shared.cards.published_card().await
    }
}
