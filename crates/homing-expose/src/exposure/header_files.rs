//! Tells the owner about the header files: whether they work, and who can spend with them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use homing_api::ApiError;
use homing_api::exposures::HeaderFileView;
use homing_types::Service;

use super::Exposures;
use super::secret::{file, spenders};

impl Exposures {
    pub(super) fn header_files(&self) -> Vec<HeaderFileView> {
        let table = self.table.lock();
        let entries = table.values().map(|exposure| &exposure.entry);
        let files: BTreeSet<(Service, PathBuf)> = entries
            .filter_map(|it| Some((it.name.clone(), it.options.header_file.clone()?)))
            .collect();
        files.into_iter().map(|(service, path)| HeaderFileView::new(service, path)).collect()
    }

    /// Adds what is wrong with a header file, and who can spend with it.
    pub async fn inspect(&self, view: &mut HeaderFileView) -> Result<(), ApiError> {
        view.error = file::load(&view.path).await.err();
        let now = self.agent.now();
        let service = view.service.clone();
        let ports = self.ports().remove(&service).unwrap_or_default();
        let listed = self.agent.query(move |agent| spenders::list(agent, now, &service, &ports));
        view.spenders = Some(listed.await?);
        Ok(())
    }
}
