//! Compares the versions that a history proves with each other, and with the events on a chain.
//!
//! Anyone can write events for any origin. So the agent's accounts are taken to be those that first
//! anchored something that the history proves, and the events of all others are ignored.

use std::collections::{BTreeMap, BTreeSet};

use homing_anchor::{ChainRecord, Point, Subject, Update, origin_hash};
use homing_api::words;
use homing_base::Wall;
use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::history::ProvenVersions;

use super::log::update_of;

/// How many of the following versions are searched for one that the copy of a log lacks.
const REPEATS_MAX: usize = 1_024;

/// The result of [`compare`].
#[derive(Debug, Default)]
pub struct Comparison {
    /// The event that anchors each version, by its log and the index of its entry.
    pub anchors: BTreeMap<(Wall, u64), ChainRecord>,
    /// The versions that are missing, out of order or not anchored.
    pub gaps: Vec<String>,
    /// What can be neither shown nor ruled out.
    pub warnings: Vec<String>,
}

/// Finds the agent's accounts among the `records` for its logs, which are in the chain's order.
#[must_use]
pub fn accounts(logs: &[ProvenVersions], records: &[ChainRecord]) -> Vec<[u8; 20]> {
    let logs: BTreeMap<_, _> = logs.iter().map(|log| (origin_hash(&log.origin), log)).collect();
    let mut first = BTreeMap::new();
    for record in records {
        if logs.get(&record.origin).is_some_and(|log| agrees(log, record) == Some(true)) {
            let subject = match record.subject {
                Subject::Point(point) => (true, point.size),
                Subject::Updates { first, .. } => (false, first),
            };
            first.entry((record.origin, subject)).or_insert(record.account);
        }
    }
    // If nothing agrees, any account may be the one that knows better.
    let others = records.iter().map(|record| record.account).filter(|_| first.is_empty());
    first.values().copied().chain(others).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns whether the log has what `record` says, or `None` if it proves nothing at that place.
fn agrees(log: &ProvenVersions, record: &ChainRecord) -> Option<bool> {
    match record.subject {
        Subject::Point(Point { size, root }) => log.roots.get(&size).map(|own| own.0 == root),
        Subject::Updates { first, .. } => {
            let (_, update) = updates(log).get(usize::try_from(first).ok()?)?;
            Some(record.update == Some(update_of(update)))
        }
    }
}

/// Lists the versions by reference and then oldest first, each with its log and its entry's index.
///
/// The order of the logs is not enough: an agent can return to an earlier home, and a successor
/// logs a version again if it cannot tell that the entry was kept.
#[must_use]
pub fn versions(logs: &[ProvenVersions]) -> Vec<(&ProvenVersions, u64, &ReferenceUpdate)> {
    let mut all = Vec::new();
    for log in logs {
        all.extend(updates(log).iter().map(|(index, update)| (log, *index, update)));
    }
    all.sort_by_key(|&(_, _, update)| (&update.name, update.sequence));
    all.dedup_by_key(|&mut (_, _, update)| (&update.name, update.sequence, &update.value));
    all
}

/// Names a version by its value, since `audit log` numbers entries differently after a move.
fn describe(update: &ReferenceUpdate) -> String {
    let value = if update.value.is_empty() { "the withdrawal" } else { &update.value };
    format!("{value} of {}", update.name)
}

fn updates(log: &ProvenVersions) -> &[(u64, ReferenceUpdate)] {
    log.updates.as_deref().unwrap_or_default()
}

/// Checks that each version follows the one before it and, given all `records` of the agent's
/// [`accounts`], that the chain has exactly these versions.
#[must_use]
pub fn compare(logs: &[ProvenVersions], records: Option<&[ChainRecord]>) -> Comparison {
    let mut comparison = Comparison::default();
    let latest = comparison.follow_links(logs);
    let Some(records) = records else { return comparison };
    let origins: Vec<_> = logs.iter().map(|log| origin_hash(&log.origin)).collect();
    for (at, (log, origin)) in logs.iter().zip(&origins).enumerate() {
        // The copy of a crashed host's log may lack a version that the next log repeats.
        let next = logs[at + 1..].iter().flat_map(updates).take(REPEATS_MAX);
        let next: Vec<Update> = next.map(|(_, update)| update_of(update)).collect();
        let is_in_next = |record: &ChainRecord| {
            let same = |a: Update, b: &Update| (a.previous, a.current) == (b.previous, b.current);
            agrees(log, record).is_none()
                && record.update.is_some_and(|update| next.iter().any(|it| same(update, it)))
        };
        let own = records.iter().filter(|record| record.origin == *origin && !is_in_next(record));
        comparison.compare_log(log, own, at + 1 == logs.len());
    }
    let others = records.iter().filter(|record| !origins.contains(&record.origin));
    let last_block = comparison.anchors.values().map(|record| record.block).max().unwrap_or(0);
    comparison.compare_others(others, &latest, last_block);
    let open = comparison.anchors.values().filter(|record| !record.is_final).count();
    if open > 0 {
        comparison.warnings.push(format!("not final yet: {}", words::count(open, "version")));
    }
    comparison
}

impl Comparison {
    /// Checks the previous value of each version, and returns the latest version of each reference.
    fn follow_links(&mut self, logs: &[ProvenVersions]) -> Vec<Update> {
        let mut latest = BTreeMap::<&str, &ReferenceUpdate>::new();
        for log in logs.iter().filter(|log| log.updates.is_none()) {
            self.gaps.push(format!("the versions in log {} are not listed", log.begun.0));
        }
        for (_, _, update) in versions(logs) {
            let before = latest.insert(&update.name, update).map(|it| it.value.as_str());
            match (before, update.previous.as_deref()) {
                // A withdrawal has no value.
                (Some(""), _) | (None, None) => {}
                (before, Some(previous)) if before == Some(previous) => {}
                (_, Some(previous)) => self.gaps.push(format!(
                    "a version is missing: {} replaces {previous}, which is not the one before it",
                    describe(update)
                )),
                (Some(_), None) => self.warnings.push(format!(
                    "{} names no previous value, so its host did not know the earlier versions",
                    describe(update)
                )),
            }
        }
        latest.into_values().map(update_of).collect()
    }

    fn compare_log<'a>(
        &mut self,
        log: &ProvenVersions,
        records: impl Iterator<Item = &'a ChainRecord>,
        is_last: bool,
    ) {
        let (begun, updates) = (log.begun.0, updates(log));
        let (mut size_anchored, mut count_anchored, mut conflict) = (0, 0, None);
        for record in records {
            let covered = match record.subject {
                Subject::Point(point) => {
                    size_anchored = size_anchored.max(point.size);
                    0..updates.partition_point(|(index, _)| *index < point.size)
                }
                Subject::Updates { first, .. } => {
                    count_anchored = count_anchored.max(first.saturating_add(1));
                    let first = usize::try_from(first).unwrap_or(usize::MAX);
                    first..first.saturating_add(1)
                }
            };
            match agrees(log, record) {
                Some(true) => updates[covered].iter().for_each(|(index, _)| {
                    self.anchors.entry((log.begun, *index)).or_insert(*record);
                }),
                Some(false) => conflict = conflict.or(Some(record.block)),
                None => {}
            }
        }
        if let Some(block) = conflict {
            self.gaps.push(format!(
                "block {block} disagrees with log {begun}: a version was left out, moved or changed"
            ));
        }
        if count_anchored > updates.len() as u64 {
            let (chain, own) = (words::count(count_anchored, "version"), updates.len());
            self.gaps.push(format!(
                "the chain has {chain} of log {begun}, but the file has {own}, so it is out of \
                 date or cut off"
            ));
        }
        if size_anchored > log.size {
            let text = format!(
                "the chain covers {size_anchored} entries of log {begun}, but the file only {}",
                log.size
            );
            // A running agent logs much else than versions.
            if is_last { self.warnings.push(text) } else { self.gaps.push(text) }
        }
        let is_absent = |index: &u64| !self.anchors.contains_key(&(log.begun, *index));
        let absent: Vec<_> = updates.iter().filter(|(index, _)| is_absent(index)).collect();
        if let Some((_, first)) = absent.first() {
            let count = words::count(absent.len(), "version");
            self.gaps.push(format!("not on the chain: {count}; the first is {}", describe(first)));
        }
    }

    /// Looks at what the accounts anchored for other logs: a later host's, or another agent's.
    fn compare_others<'a>(
        &mut self,
        others: impl Iterator<Item = &'a ChainRecord> + Clone,
        latest: &[Update],
        last_block: u64,
    ) {
        let follows = |new: Update| {
            latest.iter().any(|old| old.current == new.previous && old.time_ms <= new.time_ms)
        };
        if let Some(record) = others.clone().find(|record| record.update.is_some_and(follows)) {
            self.gaps.push(format!(
                "block {} has a later version, in a log that the file lacks",
                record.block
            ));
        } else if let Some(record) = others.into_iter().find(|record| record.block > last_block) {
            self.warnings.push(format!(
                "in block {}, the same account anchored a log that the file lacks: that of a later \
                 host, or of another agent",
                record.block
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use homing_core::audit::Hash;

    use super::*;

    /// A log whose versions have these values, each of which replaces the number before it.
    fn log(begun: u64, values: &[u64]) -> ProvenVersions {
        let update = |value: &u64| ReferenceUpdate {
            name: "k51".into(),
            sequence: *value,
            previous: (*value > 1).then(|| format!("/{}", value - 1)),
            value: format!("/{value}"),
            timestamp: Wall(*value),
            signature: vec![0; 64],
            record: Hash([0; 32]),
        };
        let updates = Some(values.iter().map(|value| (*value, update(value))).collect());
        let (origin, roots) = (format!("log/{begun}"), BTreeMap::new());
        ProvenVersions { begun: Wall(begun), origin, size: 9, roots, updates }
    }

    fn anchored(account: u8, logs: &[ProvenVersions]) -> Vec<ChainRecord> {
        let mut records = Vec::new();
        for log in logs {
            records.extend((0..).zip(updates(log)).map(|(number, (index, update))| ChainRecord {
                account: [account; 20],
                origin: origin_hash(&log.origin),
                subject: Subject::Updates { first: number, last: number },
                update: Some(update_of(update)),
                block: *index,
                is_final: true,
            }));
        }
        records
    }

    #[test]
    fn every_difference_between_a_history_and_the_chain_is_a_gap() {
        let whole = [log(1, &[1, 2, 3]), log(2, &[4, 5])];
        let chain = anchored(1, &whole);
        let same = compare(&whole, Some(&chain));
        assert!(same.gaps.is_empty() && same.warnings.is_empty() && same.anchors.len() == 5);
        for (logs, gap) in [
            (vec![log(1, &[1, 3]), log(2, &[4, 5])], "a version is missing"),
            (vec![log(1, &[1, 3, 2]), log(2, &[4, 5])], "left out, moved or changed"),
            (vec![log(1, &[1, 2, 3]), log(2, &[4])], "has 2 versions of log 2"),
            (vec![log(1, &[1, 2, 3])], "a later version"),
            (vec![log(2, &[4, 5])], "a version is missing"),
            (vec![log(1, &[1, 2, 3]), log(2, &[4, 5, 6])], "not on the chain: 1 version"),
        ] {
            let found = compare(&logs, Some(&chain)).gaps;
            assert!(found.iter().any(|text| text.contains(gap)), "{gap}: {found:?}");
        }
    }

    #[test]
    fn an_account_that_repeats_and_extends_the_events_is_not_the_agents() {
        let chain = [anchored(1, &[log(1, &[1, 2])]), anchored(2, &[log(1, &[1, 2, 3])])].concat();
        assert_eq!(accounts(&[log(1, &[1, 2])], &chain), [[1; 20]]);
    }
}
