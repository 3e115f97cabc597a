//! The settings `expose`, `forward` and `card`, which declare what the agent runs from its start.

use std::path::{Path, PathBuf};

use homing_api::documents::{ForwardRule, ServiceSource};

use super::declaration::{CARD, Declaration, EXPOSE, FORWARD};
use super::error::ConfigError;
use super::layers::Layers;
use super::value::Origin;

/// The declared services and card, and the limits on exposed commands.
#[derive(Clone, Debug)]
pub struct OfferSettings {
    /// The declared services.
    pub services: Vec<Declaration>,
    /// The declared forwards.
    pub forwards: Vec<ForwardRule>,
    /// Where those come from.
    pub source_of_forwards: ServiceSource,
    /// The file of the declared card.
    pub card: Option<PathBuf>,
    /// How many processes exposed commands may run at once.
    pub processes_max: usize,
    /// How many of those may run for one peer.
    pub processes_max_per_peer: usize,
}

impl OfferSettings {
    /// Validates only these keys.
    pub fn parse(layers: &Layers) -> Result<Self, ConfigError> {
        let limit = |name| layers.number(name, 1, 4_096).map(|limit| limit as usize);
        Ok(Self {
            services: layers.declared_services()?,
            forwards: layers.declared_forwards()?,
            source_of_forwards: layers.source_of(FORWARD),
            card: layers.optional(CARD)?,
            processes_max: limit("processes.max")?,
            processes_max_per_peer: limit("processes.max_per_peer")?,
        })
    }
}

impl Layers {
    /// Parses the services that the settings declare.
    pub fn declared_services(&self) -> Result<Vec<Declaration>, ConfigError> {
        // A path that is still relative could not be resolved, and is refused.
        let all = self.list(EXPOSE, |text| Declaration::parse(text, Path::new("")))?;
        for (at, Declaration { name, .. }) in all.iter().enumerate() {
            if all[..at].iter().any(|earlier| earlier.name == *name) {
                return Err(self.refuse(EXPOSE, format!("{name} is declared twice")));
            }
        }
        Ok(all)
    }

    /// Parses the forwards that the settings declare.
    pub fn declared_forwards(&self) -> Result<Vec<ForwardRule>, ConfigError> {
        let all: Vec<ForwardRule> = self.list(FORWARD, str::parse)?;
        for (at, ForwardRule { local, .. }) in all.iter().enumerate() {
            if all[..at].iter().any(|earlier| earlier.local == *local) {
                return Err(self.refuse(FORWARD, format!("{local} is declared twice")));
            }
        }
        Ok(all)
    }

    /// Returns where a setting comes from.
    pub fn source_of(&self, key: &str) -> ServiceSource {
        match self.values.get(key) {
            Some((_, Origin::Environment(_))) => ServiceSource::Env,
            Some((_, Origin::Flag)) => ServiceSource::Flag,
            _ => ServiceSource::File,
        }
    }

    /// Says how to change the declarations of `key`, depending on where they come from.
    pub fn how_to_redeclare(&self, key: &str) -> String {
        match self.values.get(key).map(|(_, origin)| origin) {
            Some(Origin::Environment(variable)) => format!("change {variable} and restart"),
            Some(Origin::Flag) => format!("restart with other --{key} flags, or with --{key} ''"),
            _ => format!("change {key} in config.toml and restart"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::declaration::resolve_services;
    use super::super::value::{Value, from_file};
    use super::*;
    use crate::config::Settings;

    fn resolved(text: &str) -> Vec<String> {
        resolve_services(text, Path::new("/srv"), false)
    }

    #[test]
    fn declarations_get_absolute_paths_and_survive_being_joined_and_read_again() {
        let text = "web=8080 --http,site=./public\r\n db=unix:db.sock --require tpm --max-age=1m; \
                    cut=--tcp -- cut -d, \"a b\" '' x,y=/etc; sh=--cwd app -- sh -c 'a; b'";
        let list = resolved(text);
        let expected = [
            "web=8080 --http",
            "site=/srv/public",
            "db=unix:/srv/db.sock --require tpm --max-age 1m",
            "cut=--tcp --cwd /srv -- cut '-d,' 'a b' '' 'x,y=/etc'",
            "sh=--cwd /srv/app -- sh -c 'a; b'",
        ];
        assert_eq!(list, expected);
        let joined = Value::List(list).to_string();
        assert_eq!(resolve_services(&joined, Path::new("/elsewhere"), false), expected);
    }

    #[test]
    fn a_bad_declaration_is_refused_with_the_reason() {
        for (text, why) in [
            ("8080", "expected NAME=TARGET"),
            ("web=", "expected NAME=TARGET"),
            ("web=0", "not a valid port"),
            ("web=:1", "not a valid target"),
            ("web=1 api=2", "semicolon"),
            ("web=1,web=2", "declared twice"),
            ("card=1", "reserved"),
            ("web=1 --htp", "unknown option"),
            ("web=1 --http --tcp", "cannot be used"),
            ("web=1 --require ''", "needs a value"),
            ("web=1 --max-age 1m", "need --require"),
            ("web=--", "must not be empty"),
            ("web=-- echo 'a", "not closed"),
        ] {
            let mut layers = Layers::default();
            layers.flag(EXPOSE, text).unwrap();
            let error = Settings::parse(&layers).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn paths_in_a_file_start_at_its_directory() {
        let file = Path::new("/var/agent/config.toml");
        let list = Value::List(vec!["site=./public".into()]);
        assert_eq!(from_file(EXPOSE, list, file).to_string(), "site=/var/agent/public");
        let card = Value::Text("a.json".into());
        assert_eq!(from_file(CARD, card, file).to_string(), "/var/agent/a.json");
    }
}
