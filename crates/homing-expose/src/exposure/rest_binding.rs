//! Learns from a server's card where it has A2A's REST binding.
//!
//! That binding lists tasks at `…/tasks`, and so does many an application on the same port. Only the
//! card tells them apart. The host reads it itself, since a caller need not fetch it first.

use std::time::Duration;

use homing_mcp::tasks::words_of_path;
use homing_types::Mono;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::limits::CONNECT_TIMEOUT;

/// How long a card is relied on. The server behind a port can change.
const CARD_TTL: Duration = Duration::from_secs(10);

/// The words of each interface's path, or `None` for a server without a card.
pub(super) type Interfaces = Option<Vec<Vec<String>>>;

/// What a server's card has said, and until when that holds.
#[derive(Default)]
pub(super) struct RestBinding(Mutex<(Interfaces, Mono)>);

impl RestBinding {
    /// Returns whether a path is certainly outside the binding.
    pub(super) async fn excludes(
        &self,
        path: &str,
        now: Mono,
        read_card: impl Future<Output = Result<Interfaces, Unanswered>>,
    ) -> bool {
        // The lock is held during the request, so that concurrent callers share it.
        let mut known = self.0.lock().await;
        if now >= known.1 {
            let read = timeout(CONNECT_TIMEOUT, read_card).await;
            // A server that is down now may have a card in a moment.
            let Ok(Ok(interfaces)) = read else { return false };
            *known = (interfaces, now.after(CARD_TTL));
        }

        let words = words_of_path(path);
        known.0.as_ref().is_some_and(|all| !all.iter().any(|interface| is_below(&words, interface)))
    }
}

/// Returns whether a path has an interface's words in their order. Servers differ in what they skip
/// between them, such as `x/..`.
fn is_below(path: &[String], interface: &[String]) -> bool {
    let mut words = path.iter();
    interface.iter().all(|wanted| words.any(|word| word == wanted))
}

/// The server has not said whether it has a card.
pub(super) struct Unanswered;
