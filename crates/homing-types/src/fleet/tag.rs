//! A tag in place of a peer, which means any running member that has it.

use std::fmt;
use std::str::FromStr;

use crate::name::{LabelError, Name};

/// The members with one tag, written `tag:worker`, or `tag:worker.research` to name the fleet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagRef {
    /// The tag.
    pub tag: Name,
    /// The fleet's name; `None` means every fleet of this agent.
    pub fleet: Option<Name>,
}

impl TagRef {
    /// What tells a tag from a peer's name or address.
    pub const PREFIX: &str = "tag:";

    /// Parses what a user gave as a peer. Returns `None` if it does not begin with [`Self::PREFIX`].
    #[must_use]
    pub fn in_peer(text: &str) -> Option<Result<Self, LabelError>> {
        let (prefix, rest) = text.split_at_checked(Self::PREFIX.len())?;
        prefix.eq_ignore_ascii_case(Self::PREFIX).then(|| {
            let rest = rest.to_ascii_lowercase();
            Ok(match rest.split_once('.') {
                Some((tag, fleet)) => Self { tag: tag.parse()?, fleet: Some(fleet.parse()?) },
                None => Self { tag: rest.parse()?, fleet: None },
            })
        })
    }
}

impl fmt::Display for TagRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.tag)?;
        self.fleet.iter().try_for_each(|fleet| write!(f, ".{fleet}"))
    }
}

impl FromStr for TagRef {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        Self::in_peer(text).unwrap_or(Err(LabelError::Empty { what: "tag" }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_prefix_makes_a_tag() {
        for text in ["tag:worker", "tag:worker.research"] {
            assert_eq!(text.to_uppercase().parse::<TagRef>().unwrap().to_string(), text);
        }
        for text in ["tag:", "tag:a.", "tag:a.b.c", "tag:a b"] {
            assert!(TagRef::in_peer(text).unwrap().is_err(), "{text}");
        }
        for text in ["tag", "worker", "fd00::1", "taé:x"] {
            assert!(TagRef::in_peer(text).is_none(), "{text}");
        }
    }
}
