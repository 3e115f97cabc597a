//! Limits the first contacts that run at once, on the calling side and on the host's.
//!
//! The window grows for as long as that does not slow them.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::Mono;

use crate::limits::{DIAL_DELAY_MAX, DIAL_WINDOW_MIN, DIALS_MAX};

/// The attempts of the current burst.
pub(crate) struct Window<K> {
    /// When each of them began.
    pub running: BTreeMap<K, Mono>,
    /// The places beyond [`DIAL_WINDOW_MIN`].
    extra: usize,
    fastest: Option<Duration>,
}

impl<K> Default for Window<K> {
    fn default() -> Self {
        Self { running: BTreeMap::new(), extra: 0, fastest: None }
    }
}

impl<K: Ord> Window<K> {
    pub(crate) fn is_full(&self) -> bool {
        self.running.len() >= DIAL_WINDOW_MIN + self.extra
    }

    /// A long path makes all attempts slow alike. If they get slower, they wait for each other.
    pub(crate) fn on_reached(&mut self, now: Mono, key: &K) {
        let Some(began) = self.running.remove(key) else { return };
        let took = now.since(began);
        let fastest = self.fastest.map_or(took, |fastest| fastest.min(took));
        self.fastest = Some(fastest);
        if took > fastest + DIAL_DELAY_MAX {
            self.extra = self.extra.saturating_sub(1);
        } else {
            self.grow();
        }
    }

    /// Notes an attempt that has had its chance. A dead peer causes no work.
    pub(crate) fn on_unanswered(&mut self, key: &K) {
        if self.running.remove(key).is_some() {
            self.grow();
        }
    }

    fn grow(&mut self) {
        self.extra = (self.extra + 1).min(DIALS_MAX - DIAL_WINDOW_MIN);
    }
}
