//! Operations on exposed services and the agent card.

use std::slice::from_mut;

use homing_api::agent::Done;
use homing_api::cards::{PublishCardRequest, PublishedCard};
use homing_api::documents::{ExposeRequest, Exposed, ServiceView, Services};
use homing_api::exposures::UnexposeRequest;
use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::uninterrupted;
use homing_expose::exposure::{HeldExposure, HoldOptions};
use homing_types::Service;

use super::shares::borrower;
use crate::node::Node;

impl Node {
    /// Exposes a program, socket or directory until it is removed.
    pub async fn expose(&self, request: ExposeRequest) -> Result<Exposed, ApiError> {
        let exposures = self.shared.exposures.clone();
        let mut exposed = uninterrupted(async move { exposures.expose(request).await }).await??;
        self.add_access(from_mut(&mut exposed.service)).await;
        let ServiceView { name, shares, .. } = &exposed.service;
        if let Some(plan) = exposed.plan.as_mut().filter(|it| it.changed && !shares.is_empty()) {
            let borrowers = shares.iter().map(borrower).collect::<Vec<_>>().join(", ");
            plan.notes.push(format!(
                "{name} is lent to {borrowers}; to end that: {HOMING} share end {name}"
            ));
        }
        Ok(exposed)
    }

    /// Exposes a service until the returned guard is dropped.
    pub async fn expose_held(
        &self,
        request: ExposeRequest,
        options: HoldOptions,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        let exposures = self.shared.exposures.clone();
        let holding = async move { exposures.expose_held(request, options).await };
        let (mut exposed, hold) = uninterrupted(holding).await??;
        self.add_access(from_mut(&mut exposed.service)).await;
        Ok((exposed, hold))
    }

    /// Adds what other roles know about who may call each service.
    async fn add_access(&self, services: &mut [ServiceView]) {
        let lent = self.list_shares().await.map_or_default(|it| it.lent);
        // A damaged file closes every service, and is a health item.
        let required = self.shared.attester.file.requirements().unwrap_or_default();
        for service in services {
            service.require = required.get(&service.name).map(ToString::to_string);
            let own = lent.iter().filter(|it| it.service == service.name && it.state != "expired");
            service.shares = own.cloned().collect();
        }
    }

    /// Removes a service with its shares and its attestation requirement, and resets its streams.
    ///
    /// # Errors
    /// `not_found`; or `disk_full` or `permission_denied`, in which case the service remains.
    pub async fn unexpose(&self, request: &UnexposeRequest) -> Result<Done, ApiError> {
        let (node, request) = (self.clone(), request.clone());
        uninterrupted(async move {
            let mut shares = node.list_shares().await.map_or_default(|it| it.lent);
            shares.retain(|it| it.service == request.name && it.state != "expired");
            let mut done = node.shared.exposures.unexpose(&request).await?;
            if let Some(plan) = &mut done.plan {
                plan.cuts.extend(shares.iter().map(|it| format!("the share for {}", borrower(it))));
            }
            if request.apply.dry_run {
                return Ok(done);
            }

            match node.withdraw_shares(&request.name).await {
                // The successor has the shares, and its own services.
                Err(error) if error.code != Code::IdentityInUse => Err(error),
                _ => Ok(done),
            }
        })
        .await?
    }

    /// Lists the services with their requirements, and inspects their header files.
    pub async fn services(&self) -> Result<Services, ApiError> {
        self.shared.exposures.review().await;
        let mut services = self.shared.exposures.services()?;
        self.add_access(&mut services.services).await;
        for file in services.header_files.iter_mut().flatten() {
            self.shared.exposures.inspect(file).await?;
        }
        Ok(services)
    }

    /// Ends a service's processes, and has it tried again.
    pub(crate) async fn restart_service(&self, name: Service) -> Result<Done, ApiError> {
        let exposures = self.shared.exposures.clone();
        uninterrupted(async move { exposures.restart(&name).await }).await?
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
