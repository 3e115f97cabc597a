//! Caches the members of this agent's fleets, because listing them takes network requests.

use std::sync::Arc;
use std::time::Duration;

use homing_api::documents::FleetMember;
use homing_control::agent::AgentHandle;
use homing_types::Record;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// How long a caller waits for a refresh before it gets the previous list.
const WAIT_MAX: Duration = Duration::from_millis(300);
/// The pause between refreshes, which grows with the cost of a refresh.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);

/// A list of fleet members, each with its record if that is known.
pub type Members = Vec<(FleetMember, Option<Record>)>;

/// Keeps the latest list of fleet members, because listing them takes network requests.
pub struct MemberCache {
    members: Arc<Mutex<Arc<Members>>>,
    refresh: Arc<Semaphore>,
}

impl Default for MemberCache {
    fn default() -> Self {
        Self { members: Arc::default(), refresh: Arc::new(Semaphore::new(1)) }
    }
}

impl MemberCache {
    /// Returns the members, and runs `load` in the background if a refresh is due.
    pub async fn read(
        &self,
        agent: &AgentHandle,
        load: impl Future<Output = Option<Members>> + Send + 'static,
    ) -> Arc<Members> {
        if let Ok(permit) = self.refresh.clone().try_acquire_owned() {
            let (members, (done, refreshed)) = (self.members.clone(), oneshot::channel::<()>());
            agent.spawn(async move {
                let Some(loaded) = load.await else { return };
                let pause = PAUSE_PER_MEMBER * loaded.len() as u32;
                *members.lock() = Arc::new(loaded);
                drop(done);
                tokio::time::sleep(pause).await;
                drop(permit);
            });
            let _ = tokio::time::timeout(WAIT_MAX, refreshed).await;
        }
        self.members.lock().clone()
    }
}
