//! Runs the task that watches each service's listener and tries its server.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{OptionFuture, join3};
use homing_os::task;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::path;
use super::trial::{ToolLister, Trials};
use crate::exposure::serve::RunningService;

/// Watches a service's server until it is dropped.
#[derive(Debug)]
pub(crate) struct Probe {
    task: JoinHandle<()>,
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// What the probes of a node share.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// Signals that the list of services that are down may have changed.
    pub(crate) changed: Arc<Notify>,
    /// Whether the agent has been in a fleet during this run.
    pub(super) in_fleet: watch::Sender<bool>,
    pub(super) lister: Option<ToolLister>,
}

impl Probes {
    /// Starts watching a server.
    pub(crate) fn start(&self, running: &RunningService) -> Probe {
        let trials = self.lister.map(|lister| {
            let (host, monitor) = (running.host.clone(), running.monitor.clone());
            Trials { host, monitor, lister, changed: self.changed.clone() }.run()
        });
        let upstream = running.upstream.clone();
        let watching =
            upstream.map(|it| it.follow(self.in_fleet.subscribe(), self.changed.clone()));
        let checks =
            path::follow(running.host.clone(), running.monitor.clone(), self.changed.clone());
        let all = join3(OptionFuture::from(trials), OptionFuture::from(watching), checks);
        Probe { task: task::spawn(all.map(drop)) }
    }
}
