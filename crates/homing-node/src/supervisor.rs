//! Runs a started node to its end, and shuts its parts down in order.

use std::path::PathBuf;

use homing_api::ApiError;
use homing_calls::Writing;
use homing_control::agent::{ExitStatus, Request};
use homing_home::home::HomeLock;
use homing_home::store;
use homing_transport::TransportEvent;
use tokio::sync::{mpsc, watch};

use crate::api;
use crate::driver::Driver;

/// Runs the driver to completion, then shuts down in order: relay, API, logs, registry, lock.
pub(crate) async fn supervise(
    driver: Driver,
    queue: mpsc::Receiver<Request>,
    wire: mpsc::Receiver<TransportEvent>,
    serving: Option<api::ApiServer>,
    (calls, registry, lock, down): (Writing, Option<PathBuf>, HomeLock, watch::Sender<bool>),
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
    monitoring.finish().await;
    lock.end_run();
    down.send_replace(true);
}
