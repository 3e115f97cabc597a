//! The `attest.*` settings.

use std::path::{Path, PathBuf};

use homing_attest::collateral::Sources;
use homing_attest::tpm::Tpm;

use crate::resources::config::{Setting, Value};

/// The `attest.*` settings.
#[derive(Clone, Debug)]
pub(crate) struct AttestSettings {
    pub(super) respond: bool,
    pub(super) tcti: String,
    pub(super) azure_url: Option<String>,
    pub(super) tpm_authorities: Vec<PathBuf>,
    /// Where to download collateral; `None` if downloads are disabled.
    pub(super) sources: Option<Sources>,
}

impl AttestSettings {
    pub(crate) fn new(settings: &[Setting], home: &Path) -> Self {
        let value = |key: &str| settings.iter().find(|s| s.key == key)?.value.as_ref();
        let text = |key: &str| value(key).map(Value::to_string).filter(|text| !text.is_empty());
        let is_on = |key: &str| value(key) == Some(&Value::Bool(true));
        let tcti = text("attest.tcti").or_else(|| std::env::var("TPM2TOOLS_TCTI").ok());
        Self {
            respond: is_on("attest.respond"),
            tcti: tcti.unwrap_or_else(|| Tpm::DEFAULT_TCTI.to_owned()),
            azure_url: text("attest.azure_url"),
            tpm_authorities: match value("attest.tpm_authorities") {
                Some(Value::List(files)) => files.iter().map(|file| home.join(file)).collect(),
                _ => Vec::new(),
            },
            sources: is_on("attest.refresh").then(|| Sources::from_settings(&text)),
        }
    }
}
