//! Operations for the web console.

use homing_api::agent::Done;
use homing_api::console::{ConsoleLink, OpenConsole};
use homing_api::{ApiError, Code};
use homing_console::Console;

use crate::node::Node;

impl Node {
    /// Creates a one-time link to the console of this agent or of a peer.
    ///
    /// # Errors
    /// `usage` without the local API; for a peer, those of [`Node::connect`].
    pub async fn open_console(&self, request: OpenConsole) -> Result<ConsoleLink, ApiError> {
        self.console()?.open(request).await
    }

    /// Signs every browser out and closes the console's ports, except `console.listen`.
    ///
    /// # Errors
    /// `usage` without the local API.
    pub async fn stop_console(&self) -> Result<Done, ApiError> {
        Ok(Done::new(self.console()?.sign_out().await))
    }

    fn console(&self) -> Result<&Console, ApiError> {
        let missing = || ApiError::new(Code::Usage, "the console requires the local API");
        self.shared.console.as_deref().ok_or_else(missing)
    }
}
