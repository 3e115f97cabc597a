//! Polls a future again at once if it wakes itself, without a turn through the scheduler.
//!
//! hyper passes a request's body through a channel, also when one task holds both ends. Each use of
//! it then wakes the task that is running. Tokio takes that for a yield, and wakes another thread
//! to take over, which costs system calls and moves the connection between cores. That took about
//! a fifth of the processor time of a small call (`bench/tunnels/calls.py`).

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::AcqRel;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// After this many polls in a row, the task does yield.
const POLLS_MAX: usize = 8;

const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

/// Runs `future`, and polls it again for a wake-up that comes while it is polled.
pub(crate) fn repolled<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> {
    let wakes = Arc::<Wakes>::default();
    let waker = Waker::from(wakes.clone());
    poll_fn(move |cx| {
        wakes.task.register(cx.waker());
        for _ in 0..POLLS_MAX {
            wakes.state.swap(POLLING, AcqRel);
            let polled = Pin::new(&mut future).poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || wakes.state.swap(0, AcqRel) & WOKEN == 0 {
                return polled;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Returns a future that wakes itself `count` times.
    fn restless(mut count: usize) -> impl Future<Output = ()> + Unpin {
        poll_fn(move |cx| {
            let Some(left) = count.checked_sub(1) else { return Poll::Ready(()) };
            count = left;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    #[tokio::test]
    async fn a_future_that_wakes_itself_goes_on_at_once_but_not_for_ever() {
        assert!(repolled(restless(POLLS_MAX - 1)).now_or_never().is_some());
        assert!(repolled(restless(POLLS_MAX)).now_or_never().is_none());
        repolled(restless(10 * POLLS_MAX)).await;
    }
}
