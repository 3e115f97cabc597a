//! The `attest.*` settings.

use std::path::{Path, PathBuf};

use homing_attest::collateral::Sources;
use homing_attest::tpm::Tpm;
use homing_attest::x509;
use homing_home::config::{ConfigError, Layers, Setting, Value};

const AUTHORITIES: &str = "attest.tpm_authorities";

/// The `attest.*` settings.
#[derive(Clone, Debug)]
pub(super) struct AttestSettings {
    pub(super) respond: bool,
    pub(super) tcti: String,
    pub(super) azure_url: Option<String>,
    pub(super) tpm_authorities: Vec<PathBuf>,
    /// Where to download collateral; `None` if downloads are disabled.
    pub(super) sources: Option<Sources>,
}

impl AttestSettings {
    pub(super) fn new(settings: &[Setting], home: &Path) -> Self {
        let value = |key: &str| settings.iter().find(|s| s.key == key)?.value.as_ref();
        let text = |key: &str| value(key).map(Value::to_string).filter(|text| !text.is_empty());
        let is_on = |key: &str| value(key) == Some(&Value::Bool(true));
        let tcti = text("attest.tcti").or_else(|| std::env::var("TPM2TOOLS_TCTI").ok());
        Self {
            respond: is_on("attest.respond"),
            tcti: tcti.unwrap_or_else(|| Tpm::DEFAULT_TCTI.to_owned()),
            azure_url: text("attest.azure_url"),
            tpm_authorities: match value(AUTHORITIES) {
                Some(Value::List(files)) => files.iter().map(|file| home.join(file)).collect(),
                _ => Vec::new(),
            },
            sources: is_on("attest.refresh").then(|| Sources::from_settings(&text)),
        }
    }
}

/// Reads a file of `attest.tpm_authorities`.
pub(super) fn read_authorities(file: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    Ok(x509::certificates(&std::fs::read(file)?)?)
}

/// Lists the files that a daemon would start without.
pub fn defects(layers: &Layers, home: &Path) -> Vec<ConfigError> {
    let defect = |file: &PathBuf| {
        let (name, error) =
            (file.strip_prefix(home).unwrap_or(file), read_authorities(file).err()?);
        Some(layers.refuse(AUTHORITIES, format!("{}: {error}", name.display())))
    };
    AttestSettings::new(&layers.settings(), home)
        .tpm_authorities
        .iter()
        .filter_map(defect)
        .collect()
}
