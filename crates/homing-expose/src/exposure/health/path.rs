//! Checks a service's health path, for a server that listens but cannot work.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::limits::{CHECK_FAILURES_MAX, CHECK_INTERVAL, CHECK_TIMEOUT, RECHECK_INTERVAL};
use super::monitor::{Monitor, Verdict};
use crate::exposure::context::{Content, Host};

/// Checks the path until this is dropped, and signals each time that the verdict has `changed`.
pub(super) async fn follow(host: Arc<Host>, monitor: Arc<Monitor>, changed: Arc<Notify>) {
    let (Content::Proxy(proxy), Some(path)) = (&host.content, &host.entry.options.health_path)
    else {
        return;
    };

    // A server that has not passed yet gets no benefit of the doubt.
    let mut failures = CHECK_FAILURES_MAX;
    loop {
        let status = timeout(CHECK_TIMEOUT, proxy.status_of(path, host.agent.node_id)).await;
        let fault = match status.ok().flatten() {
            Some(status) if status.is_success() || status.is_redirection() => None,
            Some(status) => Some(format!("its health path answers {status}")),
            None => Some("its health path does not answer".to_owned()),
        };
        failures = if fault.is_some() { failures.saturating_add(1) } else { 0 };

        if failures == 0 || failures >= CHECK_FAILURES_MAX {
            let verdict = fault.map_or(Verdict::Well, Verdict::Unwell);
            if monitor.set_verdict(verdict) {
                changed.notify_one();
            }
        }
        sleep(if failures == 0 { CHECK_INTERVAL } else { RECHECK_INTERVAL }).await;
    }
}
