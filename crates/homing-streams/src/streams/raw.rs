//! Admits streams whose bytes pass unread, on which no tool, method or path can be checked.

use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_os::{boxed, task};
use homing_transport::reset::ResetCause;
use homing_types::permit::Ask;
use tracing::{debug, warn};

use super::Stream;
use crate::calls::CallSource;

/// What the owner of a service can do for a caller with a filter.
const FILTER_HINT: &str = "if the service speaks HTTP, expose it without --tcp, or use Python's \
                           serve_asgi or Go's AsHTTP; if not, remove the rule's tools, methods \
                           and paths";

impl Stream {
    /// Counts the stream as one call, and resets it as soon as its caller's permit has a filter.
    /// Returns `None` if it has been refused.
    pub fn admit_bytes(self) -> Option<Self> {
        let entry = &self.open.entry;
        if entry.service.is_for_all_trusted() {
            return Some(self);
        }

        if let Some((cause, error)) = entry.calls.objection_to_bytes() {
            let (peer, service) = (entry.peer.fmt_short(), &entry.service);
            if cause == ResetCause::Filtered {
                warn!(%peer, %service, %error, hint = FILTER_HINT, "stream refused");
            } else {
                debug!(%peer, %service, %error, "stream refused");
            }
            entry.reset(cause, error);
            return None;
        }

        // The permit may get a filter while the stream is open.
        let (filtered, dropped) = (entry.calls.clone().filtered(), self.dropped());
        let entry = Arc::downgrade(entry);
        task::spawn(async move {
            tokio::select! {
                error = filtered => if let Some(entry) = entry.upgrade() {
                    entry.withdraw(ResetCause::Filtered, error);
                },
                () = dropped => {}
            }
        });

        Some(self)
    }
}

impl CallSource {
    /// Resolves once the caller's permit has a filter, with the reason to end its raw streams.
    #[boxed]
    pub async fn filtered(self: Arc<Self>) -> ApiError {
        self.restricted().await;
        match self.filter_error() {
            Some(error) => error,
            // The caller has lost the whole service, and the core ends its streams with the cause.
            None => std::future::pending().await,
        }
    }

    fn objection_to_bytes(&self) -> Option<(ResetCause, ApiError)> {
        if let Some(error) = self.filter_error() {
            return Some((ResetCause::Filtered, error));
        }
        let denial = self.admit(&Ask::default()).err().filter(|d| d.retry_after.is_some())?;
        let message = format!("the caller has opened more streams than {} allows", denial.rule);
        Some((ResetCause::RateLimited, ApiError::new(Code::RateLimited, message)))
    }

    fn filter_error(&self) -> Option<ApiError> {
        let permit = self.permit();
        let rule = &permit.against_bytes()?.rule;
        let error = ApiError::new(Code::ScopeDenied, format!("{rule} does not allow raw bytes"));
        let why = "it names tools, methods or paths, which only HTTP and MCP have";
        Some(error.why(why).hint(FILTER_HINT))
    }
}
