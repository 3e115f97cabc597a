//! Checks the declared services and the declared card before anything starts.
//!
//! [`homing_home::config::declaration`] has their syntax.

use std::path::Path;

use homing_api::cards::CARD_BYTES_MAX;
use homing_base::{IdentityKey, with_causes};
use homing_discovery::registry;
use homing_home::config::declaration::{CARD, EXPOSE, reason};
use homing_home::config::{ConfigError, Layers, OfferSettings};
use homing_proof::attestation_file;
use homing_proxy::exposure::DeclaredServices;
use homing_system::{jsonc, text_file};

/// What the settings declare.
#[derive(Debug)]
pub(crate) struct Declared {
    pub(crate) services: DeclaredServices,
    pub(crate) card: Option<DeclaredCard>,
}

/// A valid card.
#[derive(Clone, Debug)]
pub(crate) struct DeclaredCard {
    /// The card as plain JSON, with a signature after [`Declared::apply`].
    pub(crate) text: String,
    /// How the user changes it.
    pub(crate) hint: String,
}

impl Declared {
    /// Reads the card and checks the targets, without changing anything.
    pub(crate) fn read(layers: &Layers, offers: &OfferSettings) -> Result<Self, ConfigError> {
        let services = DeclaredServices::read(layers, offers)?;
        let text = offers.card.as_deref().map(read_card).transpose();
        let text = text.map_err(|why| layers.refuse(CARD, why))?;
        let card = text.map(|text| DeclaredCard { text, hint: layers.how_to_redeclare(CARD) });
        Ok(Self { services, card })
    }

    /// Signs the card, and saves the requirements of the services in the directory `home`.
    pub(crate) fn apply(
        &mut self,
        layers: &Layers,
        home: &Path,
        key: &IdentityKey,
    ) -> Result<(), ConfigError> {
        if let Some(card) = &mut self.card {
            card.text = registry::sign_card(&card.text, key).map_err(|e| layers.refuse(CARD, e))?;
        }
        let mut required = Vec::new();
        for service in &self.services.all {
            let stated =
                service.request.requirement().map_err(|e| layers.refuse(EXPOSE, reason(e)))?;
            required.extend(stated.map(|it| (it.service, it.require)));
        }
        attestation_file::declare(home, required).map_err(|e| layers.refuse(EXPOSE, reason(e)))
    }
}

fn read_card(file: &Path) -> Result<String, String> {
    let text = text_file::read(file, CARD_BYTES_MAX as u64).map_err(|e| with_causes(&e))?;
    // The check also reports syntax errors.
    let text = jsonc::strip_comments(&text).unwrap_or(text);
    registry::check_card(&text).map(|()| text)
}
