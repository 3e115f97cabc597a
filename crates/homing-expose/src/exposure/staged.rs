//! `staged.json`: what `--expose` asks of a daemon that has yet to start.
//!
//! Only the daemon writes the list of services, and a unit's daemon cannot be given flags. So the
//! command leaves its changes here. The daemon removes the file once it has saved them.

use std::io::ErrorKind;

use homing_api::documents::{ExposeRequest, ServiceSource};
use homing_api::{ApiError, Code};
use homing_home::config::{ConfigError, replace_file};
use homing_home::home::Home;
use homing_types::Service;
use serde::{Deserialize, Serialize};

use super::checks::check;
use super::file::{self, Entry};

/// Changes to the list of services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StagedServices {
    /// Whether the other services from `--expose` are removed.
    pub clears: bool,
    /// The services to add or change.
    pub services: Vec<ExposeRequest>,
}

impl StagedServices {
    /// Reads the changes. A missing file means that there are none.
    pub fn read(home: &Home) -> Result<Self, ApiError> {
        let path = home.staged_services();
        if !path.exists() {
            return Ok(Self::default());
        }
        let read = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        read.map_err(|error| {
            ApiError::new(Code::ConfigInvalid, format!("{} is damaged", path.display()))
                .why(error.to_string())
                .hint("remove it, and repeat the --expose flags")
        })
    }

    /// Replaces the file, which is private, or removes it if there are no changes.
    pub fn write(&self, home: &Home) -> Result<(), ApiError> {
        let path = home.staged_services();
        let written = if self.is_empty() {
            std::fs::remove_file(&path)
        } else {
            replace_file(&path, serde_json::json!(self).to_string())
        };
        match written {
            Err(error) if self.is_empty() && error.kind() == ErrorKind::NotFound => Ok(()),
            other => other.map_err(|source| ApiError::from(&ConfigError::Write { path, source })),
        }
    }

    /// Returns whether nothing is asked.
    pub fn is_empty(&self) -> bool {
        !self.clears && self.services.is_empty()
    }

    /// Combines these changes with `later` ones.
    #[must_use]
    pub fn followed_by(mut self, later: Self) -> Self {
        let is_repeated = |old: &ExposeRequest| later.services.iter().any(|it| it.name == old.name);
        self.services.retain(|old| !later.clears && !is_repeated(old));
        self.services.extend(later.services);
        Self { clears: self.clears || later.clears, ..self }
    }

    /// Returns whether the saved list is known to be as these changes would leave it.
    pub fn are_in_effect(&self, home: &Home) -> bool {
        let saved = file::read(&home.services()).unwrap_or_default();
        let is_saved = |request: &ExposeRequest| {
            saved.iter().filter(|old| request.name.as_ref() == Some(&old.name)).any(|old| {
                let mut new = Entry::new(old.name.clone(), request.clone(), old.since);
                new.succeed(old);
                new.is_same(old) && new.speaks == old.speaks && request.require.is_none()
            })
        };
        self.services.iter().all(is_saved)
            && !saved.iter().any(|old| self.removes(&old.name, old.source))
    }

    /// Takes out the services that are saved already but broken now, and describes their faults.
    pub fn skip_broken(&mut self, home: &Home) -> Vec<String> {
        let saved = file::read(&home.services()).unwrap_or_default();
        let mut faults = Vec::new();
        self.services.retain(|request| {
            let old = saved.iter().find(|old| request.name.as_ref() == Some(&old.name));
            let (Some(old), Err(error)) = (old, check(request)) else { return true };
            faults.push(format!("skipping --expose for {}: {error}", old.name));
            false
        });
        faults
    }

    /// Returns whether these changes remove a saved service.
    pub fn removes(&self, name: &Service, source: ServiceSource) -> bool {
        let is_repeated = self.services.iter().any(|it| it.name.as_ref() == Some(name));
        self.clears && source == ServiceSource::Flag && !is_repeated
    }
}
