//! Remembers the paths whose last packets are being handed over.
//!
//! The acknowledgement of those frees all of the path's data, so it is useful even if it is stale. A
//! packet key does not know its connection, so for a moment the paths of other connections with the
//! same number are exempt too.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::Mono;
use iroh::endpoint::PathId;
use parking_lot::Mutex;

/// The time for a move on a long path, and for the acknowledgement that follows it.
const LENGTH: Duration = Duration::from_secs(3);

pub(crate) static EXEMPTIONS: Exemptions = Exemptions(Mutex::new(BTreeMap::new()));

/// When each exemption ends, by its path and the greatest age that it covers.
#[derive(Default)]
pub(crate) struct Exemptions(Mutex<BTreeMap<(PathId, Duration), Mono>>);

impl Exemptions {
    pub(crate) fn add(&self, now: Mono, path: PathId, age_max: Duration) {
        let mut ends = self.0.lock();
        ends.retain(|_, end| now < *end);
        ends.insert((path, age_max), now.after(LENGTH));
    }

    pub(crate) fn contains(&self, now: Mono, path: u64, age: Duration) -> bool {
        let Ok(path) = u32::try_from(path) else { return false };
        let covering = (path.into(), age)..=(path.into(), Duration::MAX);
        self.0.lock().range(covering).any(|(_, end)| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exemption_covers_one_path_up_to_an_age_and_ends() {
        let exemptions = Exemptions::default();
        let start = Mono(0);
        let age = Duration::from_secs(5);
        exemptions.add(start, 3_u32.into(), age);
        assert!(exemptions.contains(start.after(LENGTH / 2), 3, age / 2));
        assert!(!exemptions.contains(start, 3, age * 2));
        assert!(!exemptions.contains(start, 4, age));
        assert!(!exemptions.contains(start.after(LENGTH), 3, age));
    }
}
