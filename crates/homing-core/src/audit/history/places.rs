//! Derives the places of an agent, and the gaps between them, from verified logs.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Generation, NodeId, Wall};

use super::evidence::{LogEvidence, VerifiedLog};
use super::mark::{Link, Mark};
use crate::audit::origin;

/// What a verified bundle proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The agent.
    pub owner: NodeId,
    /// The node that compiled the bundle and knew no later log.
    pub compiled_by: NodeId,
    /// When it did so, by its own clock.
    pub compiled: Wall,
    /// One place for each log, by epoch and then oldest first.
    pub places: Vec<Place>,
    /// Everything that is missing or contradictory.
    pub gaps: Vec<Gap>,
}

/// A home in which the agent has lived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The log's origin.
    pub log: String,
    /// When the log was begun.
    pub from: Wall,
    /// The time of its last known entry.
    pub until: Option<Wall>,
    /// The instance that began the log.
    pub instance: Option<String>,
    /// The owner's label for the host.
    pub place: Option<String>,
    /// The number of entries in the longest copy.
    pub entries: u64,
    /// How the log ends.
    pub ended: Ending,
    /// The nodes that have a copy.
    pub held_by: Vec<NodeId>,
    /// The nodes that have cosigned a checkpoint.
    pub witnessed_by: Vec<NodeId>,
}

/// How a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its last entry is a planned stop.
    Stopped,
    /// It has no such entry, because the next host took over while its daemon was running.
    Replaced,
    /// It has no such entry, and a later log exists.
    Abrupt,
    /// It has no such entry, and is the latest log.
    Open,
    /// No copy has its last entries.
    Unknown,
}

/// Something that the history does not prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The origin of the log concerned.
    pub log: String,
    /// The kind of gap.
    pub kind: GapKind,
    /// A description.
    pub text: String,
}

/// The kind of a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapKind {
    /// The log is named, but there is no copy.
    MissingLog,
    /// A checkpoint covers more entries than the copy has.
    MissingEntries,
    /// The log is not tied to the one before it, or to a checkpoint of itself.
    Unlinked,
    /// The owner signed two versions of the log.
    Fork,
    /// The log's key was reported stolen, so a thief may have written any of it.
    StolenKey,
}

impl Ending {
    /// Returns the word used in JSON and tables.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Ending::Stopped => "stopped",
            Ending::Replaced => "replaced",
            Ending::Abrupt => "abrupt",
            Ending::Open => "open",
            Ending::Unknown => "unknown",
        }
    }
}

impl GapKind {
    /// Returns the word used in JSON.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            GapKind::MissingLog => "missing_log",
            GapKind::MissingEntries => "missing_entries",
            GapKind::Unlinked => "unlinked",
            GapKind::Fork => "fork",
            GapKind::StolenKey => "stolen_key",
        }
    }
}

impl History {
    pub(super) fn new(
        owner: NodeId,
        epoch: Generation,
        compiled_by: NodeId,
        compiled: Wall,
        mut logs: BTreeMap<Wall, (LogEvidence, VerifiedLog)>,
    ) -> Self {
        // A log that a later one names is a place too, even if nobody has a copy of it.
        let named = logs.values().flat_map(|(_, log)| log.previous().map(|it| (log.epoch, it)));
        for (epoch, previous) in named.collect::<Vec<_>>() {
            let absent =
                || (LogEvidence::default(), VerifiedLog { epoch, ..VerifiedLog::default() });
            let (_, log) = logs.entry(previous.begun).or_insert_with(absent);
            // A stolen key cannot contradict the logs that came after it.
            if log.epoch <= epoch {
                log.claims.push((previous.size, previous.root));
            }
        }

        let marks = logs.values().flat_map(|(_, log)| log.marks.values());
        let replaced: BTreeSet<Wall> = marks
            .filter_map(|(_, mark)| match mark {
                Mark::TookOver(previous, _) => Some(previous.begun),
                _ => None,
            })
            .collect();

        // The sort is stable, so the logs of one epoch stay in the order in which they began.
        let mut logs: Vec<_> = logs.into_iter().collect();
        logs.sort_by_key(|(_, (_, log))| log.epoch);
        let latest = logs.last().map(|(begun, _)| *begun);
        let (mut places, mut gaps, mut last_epoch) = (Vec::<Place>::new(), Vec::new(), None);
        for (begun, (evidence, log)) in logs {
            let name = origin(&owner, begun);
            let mut before = places.last().map(|place| place.from);
            // The first log after a theft need not name the thief's logs.
            if last_epoch.replace(log.epoch).is_some_and(|last| last < log.epoch) {
                before = log.previous().map(|previous| previous.begun).max().or(before);
            }

            let findings =
                [stolen(&log, epoch), unlinked(&log, before), missing(&log), conflict(&log)];
            for (kind, text) in findings.concat() {
                gaps.push(Gap { log: name.clone(), kind, text });
            }

            let without_stop = match latest {
                Some(latest) if latest == begun => Ending::Open,
                _ if replaced.contains(&begun) => Ending::Replaced,
                _ => Ending::Abrupt,
            };
            places.push(place(name, begun, evidence, &log, without_stop));
        }

        Self { owner, compiled_by, compiled, places, gaps }
    }
}

fn place(
    name: String,
    from: Wall,
    evidence: LogEvidence,
    log: &VerifiedLog,
    without_stop: Ending,
) -> Place {
    let (instance, place) = match log.marks.get(&0) {
        Some((_, Mark::Began { instance, place, .. })) => (Some(instance.clone()), place.clone()),
        _ => (None, None),
    };
    let last = log.size.checked_sub(1).and_then(|index| log.marks.get(&index));
    let ended = match last {
        _ if !missing(log).is_empty() => Ending::Unknown,
        Some((_, Mark::Stopped)) => Ending::Stopped,
        _ => without_stop,
    };
    let reported = evidence.copy.map(|copy| Wall(copy.last_entry_ms));
    let until = last.map(|(time, _)| *time).or(reported);
    let LogEvidence { held_by, witnessed_by, .. } = evidence;
    let entries = log.size;
    Place { log: name, from, until, instance, place, entries, ended, held_by, witnessed_by }
}

type Findings = Vec<(GapKind, String)>;

fn stolen(log: &VerifiedLog, epoch: Generation) -> Findings {
    if log.epoch >= epoch {
        return Vec::new();
    }
    let text = "its key was reported stolen, so a thief may have written to it";
    vec![(GapKind::StolenKey, text.into())]
}

/// Checks that a log names the one `before` it.
fn unlinked(log: &VerifiedLog, before: Option<Wall>) -> Findings {
    let link = log.marks.values().filter_map(|(_, mark)| mark.link()).max();
    let text = match (link, before) {
        _ if log.size == 0 => return Vec::new(),
        (Some(Link::Continues(previous)), _) if Some(previous.begun) == before => {
            return Vec::new();
        }
        (Some(Link::Unanswered), _) => "nobody answered when it asked for the log before it",
        (_, Some(_)) => "it does not name the log before it, so others may lie in between",
        (_, None) => return Vec::new(),
    };
    vec![(GapKind::Unlinked, text.into())]
}

fn missing(log: &VerifiedLog) -> Findings {
    let (copied, known) = (log.size, log.claims.iter().map(|(size, _)| *size).max().unwrap_or(0));
    if copied == 0 {
        vec![(GapKind::MissingLog, format!("there is no copy of its {known} or more entries"))]
    } else if known > copied {
        let text = format!("the copy has {copied} entries, but the log had at least {known}");
        vec![(GapKind::MissingEntries, text)]
    } else {
        Vec::new()
    }
}

/// Compares the checkpoints that others name with the copy and with each other.
fn conflict(log: &VerifiedLog) -> Findings {
    let mut roots = log.roots.clone();
    for (size, root) in &log.claims {
        if roots.entry(*size).or_insert(*root) != root {
            return vec![(GapKind::Fork, format!("its first {size} entries have two versions"))];
        }
    }
    let is_unproven = |size: &u64| (1..log.size).contains(size) && !log.roots.contains_key(size);
    let unproven = log.claims.iter().map(|(size, _)| *size).find(is_unproven);
    let text = |size| format!("the copy is not shown to extend the checkpoint of size {size}");
    unproven.map(|size| (GapKind::Unlinked, text(size))).into_iter().collect()
}
