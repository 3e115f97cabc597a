//! Temporary services, which last as long as a program holds them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use homing_api::documents::{ExposeRequest, Exposed};
use homing_api::{ApiError, Code};
use homing_streams::streams::Group;
use serde::Deserialize;
use tokio::runtime::Handle;

use super::limits::DRAIN_MAX;
use super::{Exposures, Key};

/// The terms of a hold, as the local API's query states them.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HoldOptions {
    /// Other holds of this group share the service.
    group: Option<Group>,
    /// How long open streams may outlast the hold.
    drain_ms: u64,
}

/// A service that is exposed until this is dropped.
#[derive(Debug)]
pub struct HeldExposure {
    exposures: Arc<Exposures>,
    key: Key,
    drain: Duration,
    /// Allows the guard to be dropped outside the runtime.
    runtime: Handle,
}

impl Drop for HeldExposure {
    fn drop(&mut self) {
        let (exposures, key, drain) = (self.exposures.clone(), self.key.clone(), self.drain);
        self.runtime.spawn(async move {
            let _changing = exposures.changing.lock().await;
            exposures.withdraw(&key, drain).await;
        });
    }
}

impl Exposures {
    /// Exposes a temporary service, which lasts as long as the returned handle is held.
    pub async fn expose_held(
        self: &Arc<Self>,
        request: ExposeRequest,
        HoldOptions { group, drain_ms }: HoldOptions,
    ) -> Result<(Exposed, HeldExposure), ApiError> {
        let (entry, drain) = (self.checked(request)?, Duration::from_millis(drain_ms));
        if drain > DRAIN_MAX {
            let message = format!("drain_ms is {drain_ms}; the limit is {}", DRAIN_MAX.as_millis());
            return Err(ApiError::new(Code::Usage, message));
        }
        let _changing = self.changing.lock().await;
        if self.existing(&entry, group.is_some())?.is_some() {
            return Err(self.taken(&entry.name));
        }
        let running = self.start(&entry, group).await?;
        let hold = Some(self.next_hold.fetch_add(1, Ordering::Relaxed));
        // Create the guard first, so that a cancelled call cleans up.
        let key = (entry.name.clone(), hold);
        let held = HeldExposure { exposures: self.clone(), key, drain, runtime: Handle::current() };
        Ok((self.insert(entry, hold, running).await, held))
    }
}
