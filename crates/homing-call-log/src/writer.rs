//! The log's thread: numbers the calls, passes them on, and reports a disk that fails.

use std::io;
use std::path::Path;
use std::sync::Arc;

use homing_api::calls::Call;
use homing_home::config::CallsConfig;
use homing_home::health::Health;
use homing_os::clock;

use crate::flood::Refusals;
use crate::limits::{RETRY_INTERVAL, WRITE_INTERVAL};
use crate::store::{Commit, Store};
use crate::{CallLog, Job};

const HEALTH_CODE: &str = "calls_not_recorded";

pub(crate) struct Writer {
    log: Arc<CallLog>,
    store: Store,
    is_enabled: bool,
    refusals: Refusals,
    health: Arc<Health>,
    is_failing: bool,
}

impl Writer {
    pub(crate) fn new(
        log: Arc<CallLog>,
        home: &Path,
        config: CallsConfig,
        commit: Option<Commit>,
        health: Arc<Health>,
    ) -> Self {
        let (store, refusals) = (Store::open(home, config, commit), Refusals::default());
        Self { log, store, is_enabled: config.enabled, refusals, health, is_failing: false }
    }

    /// Runs until the queue is closed. A log that is switched off still ages.
    pub(crate) fn run(mut self) {
        let mut had_calls = false;
        loop {
            let timeout = if self.is_failing { Some(RETRY_INTERVAL) } else { self.store.due_in() };
            let timeout = if had_calls { Some(WRITE_INTERVAL) } else { timeout };
            let work = self.log.take(had_calls, timeout);
            had_calls = !work.calls.is_empty();
            let written = self.write(work.calls);
            if !had_calls || written.is_err() {
                self.store.release_file();
            }
            let maintained = self.store.maintain();
            self.report(written.and(maintained));
            for (job, reply) in work.jobs {
                let _ = reply.send(self.perform(job));
            }
            if !work.is_open {
                if let Err(error) = self.store.close() {
                    tracing::warn!(%error, "the call log will be sealed at the next start");
                }
                return;
            }
        }
    }

    fn write(&mut self, mut calls: Vec<Call>) -> io::Result<()> {
        if calls.is_empty() {
            return if self.is_failing && self.is_enabled { self.store.probe() } else { Ok(()) };
        }
        for call in &mut calls {
            call.id = self.store.next_id();
        }
        let mut result = Ok(());
        if self.is_enabled {
            let (now, before) = (clock::since_boot(), self.store.appended());
            result = self.store.append(calls.iter().filter(|call| self.refusals.admit(now, call)));
            self.log.count_dropped(calls.len() - (self.store.appended() - before));
        }
        self.log.announce(&calls);
        result
    }

    fn perform(&mut self, job: Job) -> io::Result<()> {
        match job {
            Job::Flush => Ok(()),
            Job::Seal => self.store.seal(),
            Job::SealLast => self.store.seal_last(),
            Job::Commit(time, fact) => {
                self.store.commit(time, *fact);
                Ok(())
            }
        }
    }

    fn report(&mut self, result: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        match result {
            Ok(()) if was_failing => self.health.clear(HEALTH_CODE),
            Ok(()) => {}
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "cannot write the call log");
                }
                let text = format!("{error}; calls not recorded: {}", self.log.dropped());
                self.health.raise(HEALTH_CODE, text);
            }
        }
    }
}
