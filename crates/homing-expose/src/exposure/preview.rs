//! Says what exposing a service would do, without doing it.

use homing_api::documents::{ExposeRequest, ServicePreview};
use homing_api::{ApiError, Schema, Stamp};

use super::Exposures;
use super::file::Entry;
use super::secret::{checks, spenders};

impl Exposures {
    /// Checks a request, except that its header file need not exist yet, and lists who could call.
    pub async fn preview(&self, request: ExposeRequest) -> Result<ServicePreview, ApiError> {
        let request = self.with_earlier_options(request);
        let mut without_file = request.clone();
        without_file.options.header_file = None;
        self.checked(without_file)?;
        if request.options.header_file.is_some() {
            checks::check_target(&request.target, &request.options)?;
        }
        let (name, now) = (request.service()?, self.agent.now());
        let entry = Entry::new(name.clone(), request, Stamp(now.wall));
        let changes = !self.table.lock().values().any(|exposure| exposure.entry.is_same(&entry));
        let port = entry.target.port();
        let callers =
            self.agent.query(move |agent| spenders::list(agent, now, &name, port.as_slice()));
        Ok(ServicePreview { schema: Schema::new(), changes, callers: callers.await? })
    }
}
