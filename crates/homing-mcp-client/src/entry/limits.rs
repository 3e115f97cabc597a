//! Limits of what the entry keeps for one assistant, and of how long it waits.

use std::time::Duration;

/// How long a list waits for slow servers, while the assistant's user waits too. A dead server
/// costs all of it once, and one that is merely late is announced as a change.
pub(super) const LIST_WAIT: Duration = Duration::from_millis(500);
/// The same for the first list, while neither a server nor its host has listed its tools. Codex
/// waits 10 s.
pub(super) const FIRST_LIST_WAIT: Duration = Duration::from_secs(6);
/// How long the daemon may take over a list that it has at hand.
pub(super) const DAEMON_WAIT: Duration = Duration::from_secs(3);
/// How long a list answers further requests, since a client asks for four kinds at once.
pub(super) const LIST_REUSE: Duration = Duration::from_millis(500);
/// The shortest pause between two looks for changes. It grows while the assistant is idle.
pub(super) const WATCH_PERIOD_MIN: Duration = Duration::from_secs(2);
/// The longest one. Each look asks a relay for the members.
pub(super) const WATCH_PERIOD_MAX: Duration = Duration::from_secs(300);
/// The instructions of all servers together. Further ones come only with a search.
pub(super) const INSTRUCTIONS_BYTES_MAX: usize = 32 * 1_024;
/// The servers that the description of `find_tools` names.
pub(super) const SERVERS_NAMED_MAX: usize = 40;
/// The prompts, resources or templates that are listed of one server.
pub(super) const ITEMS_PER_SERVER_MAX: usize = 1_000;
/// The names from earlier lists that can still be called.
pub(super) const FORMER_NAMES_MAX: usize = 16_384;
/// The URIs or task IDs whose server is remembered. Further ones carry its name.
pub(super) const HANDLES_MAX: usize = 16_384;
/// A longer one carries it too.
pub(super) const HANDLE_BYTES_MAX: usize = 1_024;
/// The assistants that are served over HTTP. An idle one makes room for a new one.
pub(super) const ASSISTANTS_MAX: usize = 256;
/// How long one of them has to reopen its event stream before it counts as gone.
pub(super) const RECONNECT_WAIT: Duration = Duration::from_secs(5);
/// The same for one that never opens such a stream, from its latest request.
pub(super) const ASSISTANT_IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// Larger capabilities are left out of a session's ID.
pub(super) const CAPABILITIES_BYTES_MAX: usize = 1_024;
/// The pages of tasks that are read from one server.
pub(super) const TASK_PAGES_MAX: usize = 100;
/// How long a call waits for the definition of its tool, from a server that may have to start.
pub(super) const DEFINITION_WAIT: Duration = Duration::from_secs(30);
