//! Compares the versions that a history proves with each other, and with the events on a chain.
//!
//! Anyone can write events for any origin. So the agent's accounts are taken to be those that first
//! anchored something that the history proves, and the events of all others are ignored. Agents can share
//! an account, so which logs are this one's is read from the list that it keeps on the chain.

use std::collections::{BTreeMap, BTreeSet};

use homing_anchor::{ChainRecord, LogListing, Point, Subject, Update, origin_hash};
use homing_api::words;
use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::history::ProvenVersions;
use homing_types::Wall;
use homing_types::limits::CLOCK_SKEW_MAX;

use super::log::update_of;

/// How many of the following versions are searched for one that the copy of a log lacks.
const REPEATS_MAX: usize = 1_024;

/// What a chain node has said about one agent.
#[derive(Debug, Default)]
pub struct ChainView {
    /// The events of its accounts for its logs and for the list of them, each log's in order.
    pub records: Vec<ChainRecord>,
    /// The times of the blocks that anchor versions.
    pub times: BTreeMap<u64, Wall>,
    /// The number of the node's newest block.
    pub newest: u64,
    /// The time of that block.
    pub newest_time: Wall,
}

/// A log that the agent has listed on the chain, and that a history lacks.
pub(super) struct UnknownLog {
    pub(super) origin: [u8; 32],
    pub(super) block: u64,
    /// Whether it began after all logs of the history.
    pub(super) is_later: bool,
}

/// The result of [`compare`].
#[derive(Debug, Default)]
pub struct Comparison {
    /// The event that anchors each version, by its log and the index of its entry.
    pub anchors: BTreeMap<(Wall, u64), ChainRecord>,
    /// The versions that are missing, out of order or not anchored.
    pub gaps: Vec<String>,
    /// What limits the check, although no version can be missing for it.
    pub warnings: Vec<String>,
    /// Why a missing version can be neither shown nor ruled out.
    pub doubts: Vec<String>,
}

/// Finds the agent's accounts among the `records` for its logs, which are in the chain's order.
pub(super) fn accounts(logs: &[ProvenVersions], records: &[ChainRecord]) -> Vec<[u8; 20]> {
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

/// Lists the entries in the list of the agent's logs, each with its block.
fn listings<'a>(
    logs: &[ProvenVersions],
    records: &'a [ChainRecord],
) -> impl Iterator<Item = (Point, u64)> + use<'a> {
    let list = logs.first().and_then(|log| LogListing::of(&log.origin)).map(|it| it.list);
    records.iter().filter_map(move |record| match record.subject {
        Subject::Point(point) if Some(record.origin) == list => Some((point, record.block)),
        _ => None,
    })
}

pub(super) fn unknown_logs(logs: &[ProvenVersions], records: &[ChainRecord]) -> Vec<UnknownLog> {
    let mut seen: BTreeSet<_> = logs.iter().map(|log| origin_hash(&log.origin)).collect();
    let last = logs.iter().map(|log| log.begun.0).max().unwrap_or(0);
    let unknown = listings(logs, records).filter(|(point, _)| seen.insert(point.root));
    unknown
        .map(|(it, block)| UnknownLog { origin: it.root, block, is_later: it.size > last })
        .collect()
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
    format!("{value} of {}", update.label.as_ref().unwrap_or(&update.name))
}

fn updates(log: &ProvenVersions) -> &[(u64, ReferenceUpdate)] {
    log.updates.as_deref().unwrap_or_default()
}

/// Checks that each version follows the one before it, and that the `chain` has exactly these versions.
#[must_use]
pub fn compare(logs: &[ProvenVersions], chain: Option<&ChainView>) -> Comparison {
    let mut comparison = Comparison::default();
    comparison.follow_links(logs);

    let Some(ChainView { records, times, .. }) = chain else { return comparison };
    let has_events = records.iter().any(|record| record.update.is_some());
    let origins: Vec<_> = logs.iter().map(|log| origin_hash(&log.origin)).collect();
    for (at, (log, origin)) in logs.iter().zip(&origins).enumerate() {
        // The copy of a crashed host's log may lack a version that the next log repeats.
        let next = logs[at + 1..].iter().flat_map(updates).take(REPEATS_MAX);
        let next: Vec<Update> = next.map(|(_, update)| update_of(update)).collect();
        let is_in_next = |record: &ChainRecord| {
            let same = |a: Update, b: &Update| (a.previous, a.current) == (b.previous, b.current);
            agrees(log, record).is_none()
                && record.update.is_some_and(|update| next.iter().any(|later| same(update, later)))
        };
        let own = records.iter().filter(|record| record.origin == *origin && !is_in_next(record));
        comparison.compare_log(log, own, at + 1 == logs.len(), has_events);
    }
    comparison.compare_list(logs, records);

    // The agent chooses the date of a version, but not the time of the block that anchors it.
    let is_postdated = |(log, index, update): &(&ProvenVersions, u64, &ReferenceUpdate)| {
        let time = comparison
            .anchors
            .get(&(log.begun, *index))
            .and_then(|anchor| times.get(&anchor.block));
        time.is_some_and(|time| update.timestamp > time.after(CLOCK_SKEW_MAX))
    };
    if let Some((_, _, update)) = versions(logs).into_iter().find(is_postdated) {
        let text = format!(
            "{} is dated after its block, so trust only the blocks' times",
            describe(update)
        );
        comparison.warnings.push(text);
    }

    let open = comparison.anchors.values().filter(|record| !record.is_final).count();
    if open > 0 {
        comparison.warnings.push(format!("not final yet: {}", words::count(open, "version")));
    }

    comparison
}

impl Comparison {
    /// Checks the previous value of each version.
    fn follow_links(&mut self, logs: &[ProvenVersions]) {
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
                (Some(_), None) => self.doubts.push(format!(
                    "{} names no previous value, so its host did not know the earlier versions",
                    describe(update)
                )),
            }
        }
    }

    fn compare_log<'a>(
        &mut self,
        log: &ProvenVersions,
        records: impl Iterator<Item = &'a ChainRecord>,
        is_last: bool,
        has_events: bool,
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
            // An agent logs much else than versions, and only events tell the two apart.
            match (has_events, is_last) {
                (true, _) => {}
                (false, true) => self.doubts.push(text),
                (false, false) => self.gaps.push(text),
            }
        }

        let is_absent = |index: &u64| !self.anchors.contains_key(&(log.begun, *index));
        let absent: Vec<_> = updates.iter().filter(|(index, _)| is_absent(index)).collect();
        if let Some((_, first)) = absent.first() {
            let count = words::count(absent.len(), "version");
            self.gaps.push(format!("not on the chain: {count}; the first is {}", describe(first)));
        }
    }

    /// Looks for logs that the agent has listed on the chain, and that the history lacks.
    fn compare_list(&mut self, logs: &[ProvenVersions], records: &[ChainRecord]) {
        let change = |update: Update| (update.previous, update.current);
        let known: BTreeSet<_> =
            logs.iter().flat_map(updates).map(|(_, it)| change(update_of(it))).collect();
        for UnknownLog { origin, block, is_later } in unknown_logs(logs, records) {
            let mut changes =
                records.iter().filter(|it| it.origin == origin).filter_map(|it| it.update);
            let text = format!("in block {block}, the agent began a log that the file lacks");
            if is_later {
                self.gaps.push(format!("{text}, so a later version may be missing"));
            } else if changes.any(|update| !known.contains(&change(update))) {
                self.gaps.push(format!("{text}, and that log has a version"));
            } else if records.iter().any(|record| record.update.is_some()) {
                self.warnings.push(text);
            } else {
                self.doubts.push(text);
            }
        }
        if listings(logs, records).next().is_none() && !records.is_empty() {
            let text = "these anchors are from before Homing 0.5.0, so the chain cannot show \
                        whether a later host has further versions";
            self.doubts.push(text.to_owned());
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
            label: None,
        };
        let updates = Some(values.iter().map(|value| (*value, update(value))).collect());
        let (origin, roots) = (format!("homing.audit/agent/{begun}"), BTreeMap::new());
        ProvenVersions { begun: Wall(begun), origin, size: 9, roots, updates }
    }

    fn anchored(account: u8, logs: &[ProvenVersions]) -> Vec<ChainRecord> {
        let mut records = Vec::new();
        for log in logs {
            records.push(ChainRecord {
                account: [account; 20],
                origin: LogListing::of(&log.origin).unwrap().list,
                subject: Subject::Point(Point {
                    size: log.begun.0,
                    root: origin_hash(&log.origin),
                }),
                update: None,
                block: log.begun.0,
                is_final: true,
            });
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
        let chain = ChainView { records: anchored(1, &whole), ..ChainView::default() };
        let same = compare(&whole, Some(&chain));
        assert!(
            same.gaps.is_empty()
                && same.warnings.is_empty()
                && same.doubts.is_empty()
                && same.anchors.len() == 5
        );
        for (logs, gap) in [
            (vec![log(1, &[1, 3]), log(2, &[4, 5])], "a version is missing"),
            (vec![log(1, &[1, 3, 2]), log(2, &[4, 5])], "left out, moved or changed"),
            (vec![log(1, &[1, 2, 3]), log(2, &[4])], "has 2 versions of log 2"),
            (vec![log(1, &[1, 2, 3])], "a later version"),
            (vec![log(2, &[4, 5])], "a version is missing"),
            (vec![log(2, &[4, 5])], "that log has a version"),
            (vec![log(1, &[1, 2, 3]), log(2, &[4, 5, 6])], "not on the chain: 1 version"),
        ] {
            let found = compare(&logs, Some(&chain)).gaps;
            assert!(found.iter().any(|text| text.contains(gap)), "{gap}: {found:?}");
        }
    }

    #[test]
    fn anchors_without_a_list_of_logs_verify_and_say_what_they_cannot_show() {
        let mut records = anchored(1, &[log(1, &[1, 2])]);
        records.remove(0);
        let found =
            compare(&[log(1, &[1, 2])], Some(&ChainView { records, ..ChainView::default() }));
        assert!(found.gaps.is_empty() && found.warnings.is_empty(), "{found:?}");
        assert!(found.doubts[0].contains("a later host"), "{found:?}");
    }

    #[test]
    fn an_account_that_repeats_and_extends_the_events_is_not_the_agents() {
        let chain = [anchored(1, &[log(1, &[1, 2])]), anchored(2, &[log(1, &[1, 2, 3])])].concat();
        assert_eq!(accounts(&[log(1, &[1, 2])], &chain), [[1; 20]]);
    }
}
