//! Learns from a response body as it passes, without holding it back.

use homing_api::sse::SseDecoder;
use homing_mcp::observe::shared::SharedObserver;

use super::owners::{Owner, Owners};

/// A longer first event is not an endpoint.
const ENDPOINT_BYTES_MAX: usize = 4_096;

/// Ties what a response announces to its server.
pub(crate) struct Watcher {
    owners: Owners,
    owner: Owner,
    sought: Sought,
}

enum Sought {
    Work(SharedObserver),
    Endpoint(Box<SseDecoder>),
    /// The first event has passed. If it was an endpoint, this is its key.
    Nothing(Option<u64>),
}

impl Watcher {
    pub(super) fn of_work(owners: Owners, owner: Owner, observer: SharedObserver) -> Self {
        Self { owners, owner, sought: Sought::Work(observer) }
    }

    pub(super) fn of_endpoint(owners: Owners, owner: Owner) -> Self {
        let events = Box::new(SseDecoder::with_limit(ENDPOINT_BYTES_MAX));
        Self { owners, owner, sought: Sought::Endpoint(events) }
    }

    /// Reads the next piece of the body.
    pub(crate) fn push(&mut self, data: &[u8]) {
        match &mut self.sought {
            Sought::Work(observer) => {
                observer.push(data, |seen| self.owners.learn(&seen, self.owner));
            }
            Sought::Endpoint(events) => {
                let fits = events.push(data).is_ok();
                let first = events.poll_event();
                if fits && first.is_none() {
                    return;
                }
                let key = first.filter(|event| event.event == "endpoint").map(|event| {
                    let url = event.data.trim();
                    let (path, query) = url.split_once('?').unzip();
                    self.owners.endpoint_key(path.unwrap_or(url), query)
                });
                if let Some(key) = key {
                    self.owners.set_endpoint(key, Some(self.owner));
                }
                self.sought = Sought::Nothing(key);
            }
            Sought::Nothing(_) => {}
        }
    }
}

impl Drop for Watcher {
    /// An HTTP+SSE session ends with its stream.
    fn drop(&mut self) {
        if let Sought::Nothing(Some(key)) = self.sought {
            self.owners.set_endpoint(key, None);
        }
    }
}
