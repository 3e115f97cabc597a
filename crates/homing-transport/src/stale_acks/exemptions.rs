//! Remembers the paths that are being left for a detour.
//!
//! Their last packets are handed over, and the acknowledgement of those frees all their data. It is
//! useful however old it is. A packet key does not know its connection, so for a moment the paths of
//! other connections with the same number are exempt too.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::Mono;
use iroh::endpoint::PathId;
use parking_lot::Mutex;

/// The time for a move on a long path, and for the acknowledgement that follows it.
const LENGTH: Duration = Duration::from_secs(3);

pub(crate) static EXEMPTIONS: Exemptions = Exemptions(Mutex::new(BTreeMap::new()));

/// When the exemption of each path ends.
#[derive(Default)]
pub(crate) struct Exemptions(Mutex<BTreeMap<PathId, Mono>>);

impl Exemptions {
    pub(crate) fn add(&self, now: Mono, path: PathId) {
        let mut ends = self.0.lock();
        ends.retain(|_, end| now < *end);
        ends.insert(path, now.after(LENGTH));
    }

    pub(super) fn contains(&self, now: Mono, path: u64) -> bool {
        let Ok(path) = u32::try_from(path) else { return false };
        self.0.lock().get(&path.into()).is_some_and(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exemption_covers_one_path_and_ends() {
        let exemptions = Exemptions::default();
        let start = Mono(0);
        exemptions.add(start, 3_u32.into());
        assert!(exemptions.contains(start.after(LENGTH / 2), 3));
        assert!(!exemptions.contains(start, 4));
        assert!(!exemptions.contains(start.after(LENGTH), 3));
    }
}
