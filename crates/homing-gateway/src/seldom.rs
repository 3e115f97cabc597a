//! Spares a busy task the cost of asking, at every wake-up, for events that are rare.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls `future` only after it has itself woken the task. `select!` polls all its branches whenever
/// one of them wakes, and most take a lock to find that nothing has happened.
pub fn seldom<F: Future>(future: F) -> impl Future<Output = F::Output> + Unpin {
    let mut future = Box::pin(future);
    let mut alarm: Option<Arc<Alarm>> = None;
    poll_fn(move |cx| {
        let is_silent = |alarm: &Arc<Alarm>| {
            !alarm.has_rung.load(Ordering::Acquire) && alarm.task.will_wake(cx.waker())
        };
        if alarm.as_ref().is_some_and(is_silent) {
            return Poll::Pending;
        }
        let next = Arc::new(Alarm { has_rung: AtomicBool::new(false), task: cx.waker().clone() });
        alarm = Some(next.clone());
        future.as_mut().poll(&mut Context::from_waker(&Waker::from(next)))
    })
}

struct Alarm {
    has_rung: AtomicBool,
    task: Waker,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use super::*;

    #[tokio::test]
    async fn the_wake_ups_of_another_branch_do_not_poll_it() {
        let test = tokio::spawn(async {
            let (sender, mut receiver) = tokio::sync::oneshot::channel();
            let mut polls = 0;
            let rare = seldom(poll_fn(move |cx| {
                polls += 1;
                Pin::new(&mut receiver).poll(cx).map(|_| polls)
            }));
            let busy = async {
                for _ in 0..10 {
                    tokio::task::yield_now().await;
                }
                sender.send(()).unwrap();
            };
            tokio::join!(rare, busy).0
        });
        assert_eq!(test.await.unwrap(), 2);
    }
}
