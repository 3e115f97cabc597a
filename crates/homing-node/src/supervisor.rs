//! Runs a started node to its end, and shuts its parts down in order.

use std::path::PathBuf;

use homing_api::ApiError;
use homing_audit::anchoring::AnchorWatch;
use homing_call_log::Writing;
use homing_control::agent::{ExitStatus, Request};
use homing_home::home::HomeLock;
use homing_home::store;
use homing_transport::TransportEvent;
use tokio::sync::{mpsc, watch};

use crate::api;
use crate::driver::Driver;
use crate::node::Node;

/// What is shut down after the driver has ended.
pub(crate) struct Teardown {
    calls: Writing,
    registry: Option<PathBuf>,
    anchoring: AnchorWatch,
    lock: HomeLock,
    down: watch::Sender<bool>,
}

impl Teardown {
    pub(crate) fn of(
        node: &Node,
        calls: Writing,
        lock: HomeLock,
        down: watch::Sender<bool>,
    ) -> Self {
        let registry = node.shared.registry.is_some().then(|| node.shared.home.registry());
        Self { calls, registry, anchoring: node.shared.anchored.clone(), lock, down }
    }
}

/// Runs the driver to completion, then shuts the rest down. The home's lock is released last.
pub(crate) async fn supervise(
    driver: Driver,
    queue: mpsc::Receiver<Request>,
    wire: mpsc::Receiver<TransportEvent>,
    serving: Option<api::ApiServer>,
    Teardown { calls, registry, anchoring, lock, down }: Teardown,
    ended: watch::Sender<ExitStatus>,
) {
    let (relay, monitoring) = (driver.relay.clone(), driver.monitoring.clone());
    let how = driver.run(queue, wire).await;
    if let Some(relay) = relay {
        relay.stop().await;
    }
    ended.send_replace(Some(how.map_err(|error| ApiError::from(&error))));
    if let Some(serving) = serving {
        serving.finish().await;
    }
    let _ = tokio::task::spawn_blocking(move || drop(calls)).await;
    if let Some(database) = registry {
        let _ = tokio::task::spawn_blocking(move || store::checkpoint(&database)).await;
    }
    tokio::join!(monitoring.finish(), anchoring.finish());
    lock.end_run();
    down.send_replace(true);
}
