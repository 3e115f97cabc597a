//! The sets of members in a policy, and their text form.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Party;
use crate::fleet::{FleetError, NamePattern};
use crate::{Name, NodeId};

/// A set of members.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Selector {
    /// Every member, written as `*`.
    #[n(1)]
    Any,
    /// The members with a tag, written as `tag:worker`.
    #[n(2)]
    Tag(#[n(0)] Name),
    /// The holder of a name.
    #[n(3)]
    Name(#[n(0)] Name),
    /// One identity.
    #[n(4)]
    Node(#[n(0)] NodeId),
    /// The holders of the names with a prefix, written as `db-*`.
    #[n(5)]
    Pattern(#[n(0)] NamePattern),
    /// A name or pattern followed by the name of the policy's own fleet, as in `db-1.research`.
    #[n(6)]
    Qualified(#[n(0)] NamePattern, #[n(1)] Name),
    /// One of the policy's groups, written as `group:stores`.
    #[n(7)]
    Group(#[n(0)] Name),
    /// The members of any of these selectors, none of which is a list.
    #[n(8)]
    List(#[n(0)] Vec<Selector>),
}

impl Selector {
    /// Returns whether the set contains this member. Groups count as empty here; see
    /// [`Policy::selects`](super::Policy::selects).
    #[must_use]
    pub fn matches(&self, party: Party<'_>) -> bool {
        match self {
            Self::Any => true,
            Self::Tag(tag) => party.tags.contains(tag),
            Self::Node(node_id) => party.node_id == *node_id,
            Self::List(items) => items.iter().any(|item| item.matches(party)),
            _ => party.name.is_some_and(|name| self.matches_name(name)),
        }
    }

    /// Returns the items of a list, or else the selector itself.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Returns the name or pattern by which it selects, without the fleet's name.
    #[must_use]
    pub fn name_pattern(&self) -> Option<&str> {
        match self {
            Self::Name(name) => Some(name.as_str()),
            Self::Pattern(pattern) | Self::Qualified(pattern, _) => Some(pattern.as_str()),
            _ => None,
        }
    }

    pub(super) fn matches_name(&self, name: &Name) -> bool {
        self.includes_names(name.as_str())
    }

    /// Returns whether this item contains every member that the item `other` can ever contain.
    pub(super) fn includes(&self, other: &Self) -> bool {
        *self == Self::Any
            || self == other
            || other.name_pattern().is_some_and(|names| self.includes_names(names))
    }

    fn includes_names(&self, names: &str) -> bool {
        self.name_pattern().is_some_and(|own| match own.strip_suffix('*') {
            Some(prefix) => names.starts_with(prefix),
            None => names == own,
        })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Tag(tag) => write!(f, "tag:{tag}"),
            Self::Name(name) => name.fmt(f),
            Self::Node(node_id) => node_id.fmt(f),
            Self::Pattern(pattern) => pattern.fmt(f),
            Self::Qualified(pattern, fleet) => write!(f, "{pattern}.{fleet}"),
            Self::Group(name) => write!(f, "group:{name}"),
            Self::List(items) => {
                f.write_str(&items.iter().map(Self::to_string).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// Parses one item. A list has no text form of its own.
impl FromStr for Selector {
    type Err = FleetError;

    fn from_str(text: &str) -> Result<Self, FleetError> {
        parse(text).ok_or_else(|| {
            let advice = match text {
                _ if parse(&text.to_ascii_lowercase()).is_some() => "; write it in lower case",
                _ if text.contains(',') => "; write several as a list: [\"a\", \"b\"]",
                _ if text.contains('*') => "; a * can only stand alone or end a member's name",
                _ => "",
            };
            FleetError::Invalid(format!(
                "expected \"*\", \"tag:NAME\", \"group:NAME\", a member's name, a pattern such as \
                 \"db-*\" or a node ID, got {text:?}{advice}"
            ))
        })
    }
}

fn parse(text: &str) -> Option<Selector> {
    Some(match (text.split_once(':'), text.split_once('.')) {
        (Some(("tag", tag)), _) => Selector::Tag(tag.parse().ok()?),
        (Some(("group", name)), _) => Selector::Group(name.parse().ok()?),
        (_, Some((names, fleet))) => Selector::Qualified(pattern(names)?, fleet.parse().ok()?),
        _ if text == "*" => Selector::Any,
        _ if text.ends_with('*') => Selector::Pattern(pattern(text)?),
        _ => text.parse().map(Selector::Node).or_else(|_| text.parse().map(Selector::Name)).ok()?,
    })
}

/// Parses a pattern, unless its prefix is too long for any name.
fn pattern(text: &str) -> Option<NamePattern> {
    text.replace("-*", "-0").trim_end_matches('*').parse::<Name>().ok()?;
    text.parse().ok()
}

impl TryFrom<String> for Selector {
    type Error = FleetError;

    fn try_from(text: String) -> Result<Self, FleetError> {
        text.parse()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.to_string()
    }
}

impl Serialize for Selector {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::List(items) => serializer.collect_seq(items),
            _ => serializer.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for Selector {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OneOrList)
    }
}

struct OneOrList;

impl<'de> Visitor<'de> for OneOrList {
    type Value = Selector;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string such as \"tag:worker\", or a list of them")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Selector, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Selector, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element::<Selector>()? {
            items.push(item);
        }
        Ok(if items.len() == 1 { items.remove(0) } else { Selector::List(items) })
    }
}
