//! The entries that begin, link and end a log.
//!
//! They are key events with a fixed wording, which stored logs contain.
//!
//! ```text
//! began as <instance>; <link>[; on <place>]      link = first log | no earlier log found
//! <link>                                              | nobody answered | continues <begun> at <size>
//! stopped                                        the event's digest is the root of that checkpoint
//! ```
//! A link after a takeover differs only in having a key.

use homing_types::Wall;
use homing_types::derived::DerivedPublic;

use crate::audit::checkpoint::decimal;
use crate::audit::entry::KeyEvent;
use crate::audit::{Fact, Hash, PURPOSE_LOG};

/// An entry about the log itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The first entry.
    Began {
        /// The first ten digits of the instance key.
        instance: String,
        /// What was known about the previous log.
        link: Link,
        /// The owner's label for the host.
        place: Option<String>,
    },
    /// What was learnt about the previous log later.
    Linked(Link),
    /// The previous log's instance, whose key has this digest, was running when this one took over.
    TookOver(Previous, Hash),
    /// The daemon is stopping as planned.
    Stopped,
}

/// What a log says about the one before it, from the least informative to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Link {
    /// No keeper answered in time, and no witness knew a log.
    Unanswered,
    /// A keeper answered and has no earlier log.
    NoneFound,
    /// The log continues this one.
    Continues(Previous),
    /// The key was created together with this log.
    First,
}

/// A checkpoint of an earlier log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Previous {
    /// The time in that log's origin.
    pub begun: Wall,
    /// The number of entries.
    pub size: u64,
    /// Their root.
    pub root: Hash,
}

impl Mark {
    /// Converts the mark to the fact that is logged.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        let event = match self {
            Mark::Began { instance, link, place } => {
                let place = place.as_ref().map_or_default(|place| format!("; on {place}"));
                format!("began as {instance}; {}{place}", link.text())
            }
            Mark::Linked(link) => link.text(),
            Mark::TookOver(previous, _) => Link::Continues(*previous).text(),
            Mark::Stopped => "stopped".into(),
        };
        let key = if let Mark::TookOver(_, key) = self { Some(DerivedPublic(key.0)) } else { None };
        let digest = self.link().and_then(Link::previous).map(|previous| previous.root);
        Fact::Key(KeyEvent { event, purpose: PURPOSE_LOG.into(), key, digest })
    }

    /// Reads a mark, or returns `None` for any other fact.
    #[must_use]
    pub fn of(fact: &Fact) -> Option<Self> {
        let Fact::Key(KeyEvent { event, purpose, digest, key }) = fact else { return None };
        if purpose != PURPOSE_LOG {
            return None;
        }
        if event == "stopped" {
            return Some(Mark::Stopped);
        }
        let Some(rest) = event.strip_prefix("began as ") else {
            return Some(match (Link::parse(event, *digest)?, key) {
                (Link::Continues(previous), Some(key)) => Mark::TookOver(previous, Hash(key.0)),
                (link, _) => Mark::Linked(link),
            });
        };
        let (instance, rest) = rest.split_once("; ")?;
        let (link, place) = rest.split_once("; on ").map_or((rest, None), |(l, p)| (l, Some(p)));
        let link = Link::parse(link, *digest)?;
        Some(Mark::Began { instance: instance.into(), link, place: place.map(str::to_owned) })
    }

    /// Returns what the mark says about the previous log.
    #[must_use]
    pub fn link(&self) -> Option<Link> {
        match self {
            Mark::Began { link, .. } | Mark::Linked(link) => Some(*link),
            Mark::TookOver(previous, _) => Some(Link::Continues(*previous)),
            Mark::Stopped => None,
        }
    }
}

impl Link {
    /// Returns the checkpoint that is continued.
    #[must_use]
    pub fn previous(self) -> Option<Previous> {
        if let Link::Continues(previous) = self { Some(previous) } else { None }
    }

    fn text(self) -> String {
        match self {
            Link::Unanswered => "nobody answered".into(),
            Link::NoneFound => "no earlier log found".into(),
            Link::Continues(Previous { begun, size, .. }) => {
                format!("continues {} at {size}", begun.0)
            }
            Link::First => "first log".into(),
        }
    }

    fn parse(text: &str, root: Option<Hash>) -> Option<Self> {
        let Some(rest) = text.strip_prefix("continues ") else {
            let plain = [Link::Unanswered, Link::NoneFound, Link::First];
            return plain.into_iter().find(|link| link.text() == text);
        };
        let (begun, size) = rest.split_once(" at ")?;
        let (begun, size) = (Wall(decimal(begun)?), decimal(size)?);
        Some(Link::Continues(Previous { begun, size, root: root? }))
    }
}
