//! Callers that keep calling while a test stops and starts what they call.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Stops a caller whose test hangs.
const CALLS_MAX: usize = 100_000;

/// A set of callers. Each makes one call at a time and never repeats one.
#[derive(Debug)]
pub struct Load {
    interval: Duration,
    shared: Arc<Shared>,
    callers: Vec<(String, JoinHandle<()>)>,
}

#[derive(Debug, Default)]
struct Shared {
    calls: Mutex<Vec<Call>>,
    is_stopped: AtomicBool,
}

/// A call that has ended.
#[derive(Clone, Debug)]
pub struct Call {
    /// The name of its caller.
    pub caller: String,
    /// The caller's name and the call's number.
    pub id: String,
    /// When it was made.
    pub began: Instant,
    /// When its answer or error arrived.
    pub ended: Instant,
    /// The name of the server that answered, or the error.
    pub outcome: Result<String, String>,
}

impl Load {
    /// Creates a load whose callers each start a call once in `interval`, or as often as they can.
    pub fn every(interval: Duration) -> Self {
        Self { interval, shared: Arc::default(), callers: Vec::new() }
    }

    /// Starts a caller. `call` receives an ID and returns the name of the server that answered.
    pub fn add(
        &mut self,
        name: &str,
        mut call: impl FnMut(&str) -> Result<String, String> + Send + 'static,
    ) {
        let (caller, shared, interval) = (name.to_owned(), Arc::clone(&self.shared), self.interval);
        let thread = thread::spawn(move || {
            let mut due = Instant::now();
            for number in (0..CALLS_MAX).take_while(|_| !shared.is_stopped.load(Ordering::SeqCst)) {
                let (id, began) = (format!("{caller}-{number}"), Instant::now());
                let outcome = call(&id);
                let ended = Instant::now();
                let done = Call { caller: caller.clone(), id, began, ended, outcome };
                shared.calls.lock().unwrap().push(done);
                due = ended.max(due + interval);
                thread::sleep(due - ended);
            }
        });
        self.callers.push((name.to_owned(), thread));
    }

    /// Returns the number of calls that have ended.
    pub fn count(&self) -> usize {
        self.shared.calls.lock().unwrap().len()
    }

    /// Returns whether `server` has answered a call that was made after `moment`.
    pub fn has_reached(&self, server: &str, moment: Instant) -> bool {
        let calls = self.shared.calls.lock().unwrap();
        calls.iter().any(|call| call.began > moment && call.server() == Some(server))
    }

    /// Checks that every caller has made a call that is `wanted`, or describes the last call of one
    /// that has not.
    pub fn each_has(&self, wanted: impl Fn(&Call) -> bool) -> Result<(), String> {
        let calls = self.shared.calls.lock().unwrap();
        for (name, _) in &self.callers {
            let own = || calls.iter().rev().filter(|call| call.caller == *name);
            if !own().any(&wanted) {
                return Err(own().next().map_or(format!("{name} has no answer"), Call::to_string));
            }
        }
        Ok(())
    }

    /// Waits for the running calls, and returns all calls in the order in which they ended.
    pub fn finish(mut self) -> Vec<Call> {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        for (_, thread) in self.callers.drain(..) {
            thread.join().unwrap();
        }
        std::mem::take(&mut *self.shared.calls.lock().unwrap())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
    }
}

impl Call {
    /// Returns the name of the server that answered, if one did.
    pub fn server(&self) -> Option<&str> {
        self.outcome.as_deref().ok()
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, took) = (&self.id, self.ended - self.began);
        match &self.outcome {
            Ok(server) => write!(f, "{id} was answered by {server} after {took:.0?}"),
            Err(error) => write!(f, "{id} failed after {took:.0?}: {error}"),
        }
    }
}

/// Returns the calls that failed.
pub fn failures(calls: &[Call]) -> Vec<&Call> {
    calls.iter().filter(|call| call.outcome.is_err()).collect()
}

/// Returns the percentage of all calls that `server` answered.
pub fn share_percent(calls: &[Call], server: &str) -> f64 {
    let answered = calls.iter().filter(|call| call.server() == Some(server)).count();
    100.0 * answered as f64 / calls.len() as f64
}

/// Returns the IDs that occur more than once.
pub fn repeated(ids: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    for id in ids {
        *counts.entry(id).or_default() += 1;
    }
    counts.into_iter().filter(|(_, count)| *count > 1).map(|(id, _)| id).collect()
}

/// Describes the first few of `calls`, one on each line.
pub fn describe(calls: &[&Call]) -> String {
    calls.iter().take(10).map(ToString::to_string).collect::<Vec<_>>().join("\n")
}
