//! Leaves `Expect: 100-continue` to the server (RFC 9110 §10.1.1).
//!
//! hyper tells a client to continue as soon as its body is read. So the body stays unread until the
//! server asks for it, begins a successful response, or has been silent for too long.

use std::pin::Pin;
use std::sync::Arc;

use hyper::{Request, StatusCode};
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::limits::CONTINUE_WAIT_MAX;

/// The sender's side of a request whose body waits.
pub(crate) struct Expectation {
    continued: Arc<Notify>,
    first_read: oneshot::Receiver<()>,
}

/// The body's side, which it drops after its first attempt to read.
pub(crate) struct Hold {
    /// Nothing may be read until this resolves.
    pub(crate) released: Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
    _first_read: oneshot::Sender<()>,
}

impl Expectation {
    pub(crate) fn new<B>(request: &mut Request<B>) -> (Self, Hold) {
        let continued = Arc::new(Notify::new());
        let notifier = continued.clone();
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                notifier.notify_one();
            }
        });
        let waiter = continued.clone();
        let released = Box::pin(async move {
            timeout(CONTINUE_WAIT_MAX, waiter.notified()).await.ok();
        });
        let (_first_read, first_read) = oneshot::channel();
        (Self { continued, first_read }, Hold { released, _first_read })
    }

    /// Tells the client to continue before a successful response, which may need the body.
    pub(crate) async fn on_response(self, status: StatusCode) {
        if status.is_success() {
            self.continued.notify_one();
            self.first_read.await.ok();
            // This task also serves the client, and writes the 100 on its next turn.
            tokio::task::yield_now().await;
        }
    }
}
