//! Counts the packets that iroh has really sent to some endpoints through the relays.

use std::collections::HashMap;

use iroh::EndpointId;
use iroh_relay::protos::relay::Datagrams;
use parking_lot::Mutex;

/// The totals of the endpoints that are followed. On a small node there are none.
#[derive(Default)]
pub(super) struct Tally(Mutex<HashMap<EndpointId, u64>>);

impl Tally {
    pub(super) fn note(&self, to: EndpointId, datagrams: &Datagrams) {
        if let Some(total) = self.0.lock().get_mut(&to) {
            let stride = datagrams.segment_size.map_or(usize::MAX, |size| size.get().into());
            *total += datagrams.contents.len().div_ceil(stride) as u64;
        }
    }

    /// Returns an endpoint's total, and follows it from now on.
    pub(super) fn of(&self, endpoint: EndpointId) -> u64 {
        *self.0.lock().entry(endpoint).or_default()
    }

    pub(super) fn retain(&self, is_followed: impl Fn(&EndpointId) -> bool) {
        self.0.lock().retain(|endpoint, _| is_followed(endpoint));
    }
}
