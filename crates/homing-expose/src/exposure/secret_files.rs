//! Keeps the list of the services' secret files, and tells the owner which a directory hides.

use homing_api::documents::ServiceView;
use homing_api::exposures::Target;
use homing_api::words;
use homing_control::agent::blocking;

use super::Exposures;
use super::withheld::Folder;

/// The most files that `expose` names.
const NAMED_MAX: usize = 10;

impl Exposures {
    /// Describes the secrets that a service's directory hides.
    pub async fn withheld(&self, service: &ServiceView) -> Vec<String> {
        let Target::Directory { path } = &service.target else { return Vec::new() };
        let Ok(folder) = Folder::new(path, &service.options, self.secret_files.clone()) else {
            return Vec::new();
        };
        let found = blocking(move || folder.preview()).await.unwrap_or_default();
        words::abridged(found.into_iter(), NAMED_MAX)
    }

    pub(super) fn note_secret_files(&self) {
        let table = self.table.lock();
        let entries = table.values().map(|it| &it.entry).chain(self.hidden.values());
        self.secret_files.set_services(entries.map(|entry| &entry.options));
    }
}
