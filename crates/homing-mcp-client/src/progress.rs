//! Turns work that reports its progress into a stream.

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use homing_mcp::message::Message;
use tokio::sync::mpsc;

use crate::limits::{PROGRESS_QUEUE_MAX, QUESTIONS_MAX};

/// Takes reports without ever holding up the work.
pub struct Reporter<T>(mpsc::Sender<T>);

impl<T> Reporter<T> {
    /// Queues a report, unless the reader is far behind.
    pub fn report(&self, progress: T) {
        if self.0.capacity() > QUESTIONS_MAX {
            self.0.try_send(progress).ok();
        }
    }

    /// Queues a server's message. Questions have room of their own, because their server waits.
    pub(crate) fn pass(&self, message: Message, wrap: impl FnOnce(Message) -> T) {
        if message.request_id().is_some() {
            self.0.try_send(wrap(message)).ok();
        } else {
            self.report(wrap(message));
        }
    }
}

/// Yields the reports of some work, and then its result. Dropping the stream cancels the work.
pub fn stream<T: Send + 'static>(
    work: impl FnOnce(Reporter<T>) -> BoxFuture<'static, T>,
) -> BoxStream<'static, T> {
    let (sender, mut queue) = mpsc::channel(PROGRESS_QUEUE_MAX + QUESTIONS_MAX);
    let working = work(Reporter(sender.clone()));
    // The result takes the same queue, so that it overtakes no report.
    let driver = stream::once(async move { drop(sender.send(working.await).await) });
    let items = stream::poll_fn(move |cx| queue.poll_recv(cx));
    stream::select(driver.filter_map(|()| async { None }), items).boxed()
}
