//! Accepts connections within a limit, and sets up HTTP/1.1 for them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1::Builder;
use hyper_util::rt::TokioTimer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

/// Starts setting up an HTTP/1.1 server. `head_timeout` closes slow (slowloris) and idle
/// connections; it counts from the connection's start or the previous request.
#[must_use]
pub fn http1(head_timeout: Duration) -> Builder {
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(head_timeout);
    builder
}

/// Limits a server's open connections. Further ones wait in the kernel's backlog.
#[derive(Debug)]
pub struct Acceptor {
    permits: Arc<Semaphore>,
    retry_delay: Duration,
}

impl Acceptor {
    /// `retry_delay` follows a failed accept, which usually means that file descriptors ran out.
    #[must_use]
    pub fn new(connections_max: usize, retry_delay: Duration) -> Self {
        Self { permits: Arc::new(Semaphore::new(connections_max)), retry_delay }
    }

    /// Waits for room and then for a connection, which counts until its permit is dropped.
    pub async fn next<T, F>(&self, accept: impl Fn() -> F) -> (T, OwnedSemaphorePermit)
    where
        F: Future<Output = io::Result<T>>,
    {
        let permit = self.permits.clone().acquire_owned().await.expect("never closed");
        loop {
            match accept().await {
                Ok(accepted) => return (accepted, permit),
                Err(error) => tracing::debug!(%error, "a connection could not be accepted"),
            }
            tokio::time::sleep(self.retry_delay).await;
        }
    }

    /// Handles each connection in a task of its own. Dropping the future closes them all.
    pub async fn serve<F>(self, listener: TcpListener, handle: impl Fn(TcpStream) -> F) -> !
    where
        F: Future + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        loop {
            let ((stream, _), permit) = self.next(|| listener.accept()).await;
            let handled = handle(stream);
            // Boxing lets all servers share one copy of Tokio's task machinery.
            let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
                handled.await;
                drop(permit);
            });
            tasks.spawn(task);
            while tasks.try_join_next().is_some() {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_failed_accept_is_retried_and_a_connection_holds_its_permit() {
        let (acceptor, attempts) = (Acceptor::new(1, Duration::ZERO), Cell::new(0));
        let accept = || {
            attempts.set(attempts.get() + 1);
            ready(if attempts.get() < 3 {
                Err(io::Error::other("full"))
            } else {
                Ok(attempts.get())
            })
        };
        let (third, permit) = acceptor.next(accept).await;
        assert_eq!(third, 3);
        assert!(tokio::time::timeout(Duration::ZERO, acceptor.next(accept)).await.is_err());
        drop(permit);
        assert_eq!(acceptor.next(accept).await.0, 4);
    }
}
