//! The files from which a running agent reads secrets. They are known by their text, which covers
//! every name, link and copy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_api::documents::ServiceOptions;
use homing_api::shown;
use homing_types::text;
use memchr::memmem;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::formats::is_api_key;
use super::reading::{open, read_start};
use super::secret::Secret;
use crate::backup::CERTIFICATE;
use crate::config::Settings;
use crate::home::Home;

/// The paths of an agent's secret files. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SecretFiles(Arc<Mutex<BTreeMap<PathBuf, Secret>>>);

impl SecretFiles {
    /// Adds the agent's key files, which can have formats of other tools.
    pub fn add_keys(&self, home: &Home, settings: &Settings) {
        let anchor =
            settings.anchor.iter().flat_map(|it| [&it.key_file, &it.keystore, &it.passphrase_file]);
        let own = [home.identity(), home.dir().join(CERTIFICATE)];
        let paths = anchor.chain([&settings.relay.key]).flatten().cloned().chain(own);
        self.0.lock().extend(paths.map(|path| (path, Secret::Key)));
    }

    /// Replaces the header and env files with those of these services.
    pub fn set_services<'a>(&self, services: impl Iterator<Item = &'a ServiceOptions>) {
        let mut paths = self.0.lock();
        paths.retain(|_, secret| *secret == Secret::Key);
        paths.extend(services.flat_map(files_of).map(|(path, secret)| (path.clone(), secret)));
    }

    pub(super) fn texts(&self) -> Vec<InUse> {
        let paths = self.0.lock().clone();
        paths.iter().filter_map(|(path, secret)| InUse::read(path, *secret)).collect()
    }
}

/// Lists the secret files of a service.
pub fn files_of(options: &ServiceOptions) -> impl Iterator<Item = (&PathBuf, Secret)> {
    let headers = options.header_file.iter().map(|path| (path, Secret::HeaderFile));
    headers.chain(options.env_files.iter().map(|path| (path, Secret::Variables)))
}

pub(super) struct InUse {
    secret: Secret,
    whole: Zeroizing<Vec<u8>>,
    /// The lines that set a key, by which an edited copy is known.
    lines: Zeroizing<Vec<String>>,
}

impl InUse {
    fn read(path: &Path, secret: Secret) -> Option<Self> {
        // Reading a pipe would take the secret from the program that waits for it.
        let file = path.is_file().then(|| open(path))?.ok()?;
        let bytes = Zeroizing::new(read_start(&file).ok()?);
        let decoded = text::decode(&bytes);
        let whole = decoded.as_deref().map_or(bytes.as_slice(), str::as_bytes).trim_ascii();
        let lines = decoded.as_deref().unwrap_or_default().lines().map(str::trim);
        let lines = lines.filter(|line| secret != Secret::Key && sets_key(line));
        let lines = Zeroizing::new(lines.map(str::to_owned).collect());
        (!whole.is_empty()).then(|| Self { secret, whole: Zeroizing::new(whole.to_vec()), lines })
    }

    pub(super) fn secret_in(&self, bytes: &[u8]) -> Option<Secret> {
        let is_copy = bytes.trim_ascii() == self.whole.as_slice()
            || self.lines.iter().any(|line| memmem::find(bytes, line.as_bytes()).is_some());
        is_copy.then_some(self.secret)
    }
}

/// Other lines also stand in innocent files, such as `.env.example`.
fn sets_key(line: &str) -> bool {
    line.split_once(['=', ':']).is_some_and(|(name, value)| {
        !name.starts_with('#')
            && shown::is_secret_name(name)
            && shown::is_secret(name, value.trim())
            && is_api_key(value)
    })
}
