//! Learns from a response body as it passes, without holding it back.

use homing_mcp::endpoint::EndpointReader;
use homing_mcp::observe::shared::SharedObserver;

use super::owners::{Owner, Owners};

/// Ties what a response announces to its server.
pub(crate) struct Watcher {
    owners: Owners,
    owner: Owner,
    sought: Sought,
}

enum Sought {
    Work(SharedObserver),
    Endpoint(EndpointReader),
    /// The endpoint has been found, and has this key.
    Nothing(u64),
}

impl Watcher {
    pub(super) fn of_work(owners: Owners, owner: Owner, observer: SharedObserver) -> Self {
        Self { owners, owner, sought: Sought::Work(observer) }
    }

    pub(super) fn of_endpoint(owners: Owners, owner: Owner) -> Self {
        Self { owners, owner, sought: Sought::Endpoint(EndpointReader::default()) }
    }

    /// Reads the next piece of the body.
    pub(crate) fn push(&mut self, data: &[u8]) {
        match &mut self.sought {
            Sought::Work(observer) => {
                observer.push(data, |seen| self.owners.learn(&seen, self.owner));
            }
            Sought::Endpoint(reader) => {
                let Some(url) = reader.push(data) else { return };
                let (path, query) = url.split_once('?').unzip();
                let key = self.owners.endpoint_key(path.unwrap_or(&url), query);
                self.owners.set_endpoint(key, Some(self.owner));
                self.sought = Sought::Nothing(key);
            }
            Sought::Nothing(_) => {}
        }
    }
}

impl Drop for Watcher {
    /// An HTTP+SSE session ends with its stream.
    fn drop(&mut self) {
        if let Sought::Nothing(key) = self.sought {
            self.owners.set_endpoint(key, None);
        }
    }
}
