//! Checks the files that services need: directories, programs, env files and header files.

use std::sync::Arc;

use homing_api::ApiError;
use homing_api::exposures::Target;
use homing_control::agent::blocking;
use homing_home::config::declaration::reason;
use homing_os::boxed;
use tokio::time::sleep;

use crate::exposure::context::{Content, Host};
use crate::exposure::secret::file;
use crate::exposure::secret::limits::CHECK_INTERVAL;
use crate::exposure::{Exposure, Exposures, checks};

impl Exposures {
    /// Repeats the check. It sleeps for as long as no service needs a file.
    pub(crate) async fn watch_files(self: Arc<Self>) {
        loop {
            self.check_files().await;
            let has_files = self.table.lock().values().any(needs_files);
            tokio::select! {
                () = self.table_changed.notified() => {}
                () = sleep(CHECK_INTERVAL), if has_files => {}
            }
        }
    }

    #[boxed]
    pub(super) async fn check_files(&self) {
        let mut servers = Vec::new();
        for exposure in self.table.lock().values().filter(|it| needs_files(it)) {
            servers.extend(exposure.running.iter().map(|it| (it.host.clone(), it.monitor.clone())));
        }
        let mut of_headers = Vec::new();
        for (host, monitor) in servers {
            let fault = if let Some(path) = &host.entry.options.header_file {
                let fault = file::load(path).await.err().map(reason);
                of_headers.extend(fault.iter().map(|it| format!("{}: {it}", host.entry.name)));
                fault.map(|_| "its header file cannot be used".to_owned())
            } else {
                let checked = blocking(move || check(&host)).await;
                checked.ok().and_then(Result::err).map(reason)
            };
            if monitor.set_file_fault(fault) {
                self.probes.changed.notify_one();
            }
        }
        of_headers.dedup();
        self.health.set_all("header_file_unusable", of_headers.into_iter());
    }
}

fn check(host: &Host) -> Result<(), ApiError> {
    checks::check_directory(&host.entry.target)?;
    let Content::Command(bridge) = &host.content else { return Ok(()) };
    bridge.command.environment.check_program()
}

fn needs_files(Exposure { entry, .. }: &Exposure) -> bool {
    entry.options.header_file.is_some()
        || matches!(entry.target, Target::Command { .. } | Target::Directory { .. })
}
