//! What all changes to a fleet share: they take turns, and their results carry their [`Plan`].

use std::fs::{File, TryLockError};
use std::time::Duration;

use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, Plan};
use homing_control::problem::fleet as problem;
use homing_types::fleet::Ledger;

use crate::admin::Admin;
use crate::{clock, view};

/// How long a change waits for the one before it, which may be waiting for members.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Admin<'_> {
    /// Waits until no other command or request plans a change with this keyring. While the result
    /// is held, a plan's basis cannot move on in this home before the change is signed.
    pub(crate) async fn take_turn(&self) -> Result<Option<File>, ApiError> {
        let path = self.keyring.dir();
        // Without the directory there is no key, and the change says so.
        let Ok(directory) = File::open(path) else { return Ok(None) };

        let deadline = clock::since_boot().after(TURN_TIMEOUT);
        loop {
            match directory.try_lock() {
                Ok(()) => return Ok(Some(directory)),
                Err(TryLockError::Error(error)) => return Err(problem::of_file(path, &error)),
                Err(TryLockError::WouldBlock) if clock::since_boot() >= deadline => {
                    let message = "another command is still changing a fleet with these keys";
                    return Err(ApiError::new(Code::Timeout, message)
                        .hint("let it finish or end it, then retry"));
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the result of a dry run.
    pub(crate) fn planned(&self, plan: Plan, ledger: &Ledger) -> FleetChange {
        self.applied(plan, view::change(ledger))
    }

    /// Returns the result of a change.
    pub(crate) fn applied(&self, plan: Plan, change: FleetChange) -> FleetChange {
        FleetChange { changed: plan.changed, plan: Some(self.with_notes(plan)), ..change }
    }

    /// Adds what else was signed or dropped on the way.
    pub(crate) fn with_notes(&self, mut plan: Plan) -> Plan {
        plan.notes.append(&mut self.delivery.lock().notes);
        plan
    }
}
