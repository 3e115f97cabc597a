//! Remembers which caller owns each MCP or A2A task and context, also through a restart.

mod caller;
mod limits;
mod store;
mod table;

pub(super) use self::caller::{CallerTasks, ServiceTasks, TasksRemoved};
pub(super) use self::store::TaskOwners;
