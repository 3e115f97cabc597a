//! Reads the services and the card that a start is given.
//!
//! [`homing_home::config::declaration`] has their syntax.

use std::path::Path;

use homing_api::cards::CARD_BYTES_MAX;
use homing_audit::attestation_file;
use homing_discovery::registry;
use homing_expose::exposure::StartServices;
use homing_home::config::declaration::{CARD, EXPOSE, reason};
use homing_home::config::{ConfigError, Layers, OfferSettings};
use homing_home::home::Home;
use homing_os::{jsonc, text_file};
use homing_types::{IdentityKey, Service, with_causes};

/// What the settings declare.
#[derive(Debug)]
pub(crate) struct Declared {
    pub(crate) services: StartServices,
    pub(crate) card: Option<DeclaredCard>,
    /// The settings, in whose terms a fault is reported.
    layers: Layers,
}

/// A valid card.
#[derive(Clone, Debug)]
pub(crate) struct DeclaredCard {
    /// The card as plain JSON, with a signature after [`Declared::read`].
    pub(crate) text: String,
    /// How the user changes it.
    pub(crate) hint: String,
}

impl DeclaredCard {
    /// Reads and checks the card, if there is one.
    pub(crate) fn read(
        layers: &Layers,
        offers: &OfferSettings,
    ) -> Result<Option<Self>, ConfigError> {
        let text = offers.card.as_deref().map(read_card).transpose();
        let text = text.map_err(|why| layers.refuse(CARD, why))?;
        Ok(text.map(|text| Self { text, hint: layers.how_to_redeclare(CARD) }))
    }
}

impl Declared {
    /// Signs the card, and reads the services. The home must be locked.
    pub(crate) fn read(
        mut card: Option<DeclaredCard>,
        layers: &Layers,
        offers: &OfferSettings,
        home: &Home,
        key: &IdentityKey,
    ) -> Result<Self, ConfigError> {
        if let Some(card) = &mut card {
            card.text = registry::sign_card(&card.text, key).map_err(|e| layers.refuse(CARD, e))?;
        }
        let services = StartServices::read(home, layers, offers);
        Ok(Self { services, card, layers: layers.clone() })
    }

    /// Saves the declared requirements, and lists their services. A start that cannot bind its
    /// sockets must not weaken one.
    pub(crate) fn save_requirements(&self, home: &Home) -> Result<Vec<Service>, ConfigError> {
        let refuse = |error| self.layers.refuse(EXPOSE, reason(error));
        let mut required = Vec::new();
        for request in self.services.requests() {
            let stated = request.requirement().map_err(refuse)?;
            required.extend(stated.map(|it| (it.service, it.require)));
        }
        let services = required.iter().map(|(service, _)| service.clone()).collect();
        attestation_file::declare(home.dir(), required).map_err(refuse)?;
        Ok(services)
    }
}

fn read_card(file: &Path) -> Result<String, String> {
    let text = text_file::read(file, CARD_BYTES_MAX as u64).map_err(|e| with_causes(&e))?;
    // The check also reports syntax errors.
    let text = jsonc::strip_comments(&text).unwrap_or(text);
    registry::check_card(&text).map(|()| text)
}
