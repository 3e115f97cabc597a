//! The environment variables that configure proxies and certificate authorities.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The names of the variables.
pub const VARIABLES: [&str; 10] = [
    "HTTPS_PROXY",
    "https_proxy",
    "HTTP_PROXY",
    "http_proxy",
    "ALL_PROXY",
    "all_proxy",
    "NO_PROXY",
    "no_proxy",
    CERT_FILE,
    CERT_DIR,
];
pub(crate) const CERT_FILE: &str = "SSL_CERT_FILE";
pub(crate) const CERT_DIR: &str = "SSL_CERT_DIR";

/// Values of [`VARIABLES`], which may contain passwords. An empty value switches a setting off.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Variables {
    values: BTreeMap<String, String>,
    /// The names whose values come from an earlier start.
    #[serde(skip)]
    saved: Vec<String>,
}

impl Variables {
    /// Reads the environment of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let variables = Self::from_lookup(|name| std::env::var(name).ok());
        variables.with_absolute_paths()
    }

    /// Reads the variables with `lookup`. The proxy variables that `homing run` sets are left out:
    /// they name a daemon's gateway, which is meant for other programs.
    #[must_use]
    pub fn from_lookup(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let authority =
            |url: String| Some(url.trim_end_matches('/').rsplit(['/', '@']).next()?.to_owned());
        let gateway = lookup("HOMING_GATEWAY").and_then(authority);
        let is_gateway = gateway.is_some() && gateway == lookup("HTTPS_PROXY").and_then(authority);
        let names = VARIABLES.into_iter().filter(|name| !is_gateway || name.starts_with("SSL"));
        let values = names.filter_map(|name| Some((name.into(), lookup(name)?.trim().into())));
        Self { values: values.collect(), saved: Vec::new() }
    }

    /// The next start may have another working directory.
    fn with_absolute_paths(mut self) -> Self {
        let absolute = |path| std::path::absolute(path).ok()?.into_os_string().into_string().ok();
        if let Some(file) = self.values.get_mut(CERT_FILE) {
            *file = absolute(file.clone()).unwrap_or_default();
        }
        if let Some(dirs) = self.values.get_mut(CERT_DIR) {
            let each = dirs.split(':').map(str::to_owned).filter_map(absolute);
            *dirs = each.collect::<Vec<_>>().join(":");
        }
        self
    }

    /// Adds each `saved` variable that is not set here in either upper or lower case.
    #[must_use]
    pub fn or_saved(mut self, saved: Self) -> Self {
        let own: Vec<String> = self.values.keys().cloned().collect();
        for (name, value) in saved.values {
            if !own.iter().any(|own| own.eq_ignore_ascii_case(&name)) {
                self.saved.push(name.clone());
                self.values.insert(name, value);
            }
        }
        self
    }

    /// Returns the value of a variable, unless it is empty.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns whether no variable has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.values().all(String::is_empty)
    }

    /// Lists the variables whose values come from an earlier start.
    pub fn saved(&self) -> impl Iterator<Item = &str> {
        self.saved.iter().map(String::as_str).filter(|name| self.value(name).is_some())
    }

    /// Passes the variables on to a program, and withholds those that are switched off.
    pub fn export(&self, command: &mut std::process::Command) {
        for (name, value) in &self.values {
            if value.is_empty() {
                command.env_remove(name)
            } else {
                command.env(name, value)
            };
        }
    }

    /// Names a variable for an error message.
    pub(crate) fn describe(&self, name: &str) -> String {
        if self.saved().any(|saved| saved == name) {
            format!("the saved {name}")
        } else {
            name.into()
        }
    }
}

/// Shows only the names.
impl fmt::Debug for Variables {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.values.keys()).finish()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn variables(pairs: &[(&str, &str)]) -> Variables {
        Variables::from_lookup(|name| Some(pairs.iter().find(|p| p.0 == name)?.1.to_owned()))
    }

    #[test]
    fn a_variable_in_either_case_replaces_the_saved_one_and_an_empty_one_removes_it() {
        let saved = variables(&[("HTTPS_PROXY", "old"), ("no_proxy", "lan"), (CERT_FILE, "/ca")]);
        let merged = variables(&[("https_proxy", "new"), (CERT_FILE, "")]).or_saved(saved);
        let values = ["HTTPS_PROXY", "https_proxy", CERT_FILE].map(|name| merged.value(name));
        assert_eq!(values, [None, Some("new"), None]);
        assert_eq!(merged.saved().collect::<Vec<_>>(), ["no_proxy"]);
    }

    #[test]
    fn a_gateway_is_not_taken_for_the_proxy_of_the_network() {
        let gateway = ("HOMING_GATEWAY", "http://127.0.0.1:7420");
        assert!(
            variables(&[gateway, ("HTTPS_PROXY", "http://mesh-only@127.0.0.1:7420")]).is_empty()
        );
        assert!(!variables(&[gateway, ("HTTPS_PROXY", "http://127.0.0.1:3128")]).is_empty());
    }
}
