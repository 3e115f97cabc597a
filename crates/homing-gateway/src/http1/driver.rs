//! Lets a request poll its connection in its own task.
//!
//! The connection has a task too, which reads the body of a response and notices a close while it is
//! idle. Whichever has polled the connection last is the one that it wakes.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::repoll::repolled;

/// A handle to a connection, which lives as long as its task.
pub(super) struct Driver(Weak<Mutex<State>>);

/// A request's turn at polling the connection.
///
/// Dropping it before [`Turn::end`] closes the connection. hyper would first finish writing the
/// abandoned request, and so hold its body for as long as a server hangs.
pub(super) struct Turn {
    driver: Driver,
    has_ended: bool,
}

struct State {
    /// `None` once it has ended.
    connection: Option<BoxFuture<'static, ()>>,
    task: Option<Waker>,
}

impl Driver {
    pub(super) fn spawn(connection: BoxFuture<'static, ()>) -> Self {
        let state = Arc::new(Mutex::new(State { connection: Some(connection), task: None }));
        let driver = Self(Arc::downgrade(&state));
        tokio::spawn(repolled(poll_fn(move |cx| {
            let mut state = state.lock();
            state.task.get_or_insert_with(|| cx.waker().clone());
            state.poll(cx)
        })));
        driver
    }

    pub(super) fn turn(&self) -> Turn {
        Turn { driver: Self(self.0.clone()), has_ended: false }
    }
}

impl Turn {
    /// Makes the connection wake this task, so that handing it a request does not wake its own.
    pub(super) async fn begin(&self) {
        poll_fn(|cx| {
            self.poll(cx);
            Poll::Ready(())
        })
        .await;
    }

    /// Hands the connection back to its task.
    pub(super) fn end(mut self) {
        self.has_ended = true;
    }

    pub(super) fn poll(&self, cx: &mut Context<'_>) {
        if let Some(state) = self.driver.0.upgrade() {
            let _ = state.lock().poll(cx);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(state) = self.driver.0.upgrade() else { return };
        let (_abandoned, task) = {
            let mut state = state.lock();
            (state.connection.take_if(|_| !self.has_ended), state.task.clone())
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl State {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.connection.as_mut().is_some_and(|it| it.poll_unpin(cx).is_pending()) {
            return Poll::Pending;
        }
        self.connection = None;
        Poll::Ready(())
    }
}
