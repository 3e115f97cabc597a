//! Splits a message and its parameters into members in one pass, which also checks the syntax.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The members of a value in their order, with repetitions, and with the keys as they are written.
#[derive(Debug, Default)]
pub(crate) struct Members<'a> {
    /// Whether it is an object. An array or `null` has no members, and other values fail to parse.
    pub(super) is_object: bool,
    pub(crate) all: Vec<(&'a str, &'a RawValue)>,
}

/// A message. Its `params` are split too, and are `null` among its own members.
#[derive(Debug, Default)]
pub(super) struct Envelope<'a> {
    pub(super) members: Members<'a>,
    pub(super) params: Option<Members<'a>>,
}

impl<'a> Members<'a> {
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.all.iter().map(|(key, _)| *key)
    }

    pub(super) fn get(&self, wanted: &str) -> Option<&'a RawValue> {
        self.all.iter().find(|(key, _)| *key == wanted).map(|(_, value)| *value)
    }

    /// Returns whether no key can be taken for another, or for one of `known`.
    pub(super) fn are_distinct(&self, known: &[&str]) -> bool {
        let mut keys = BTreeSet::new();
        self.keys().all(|key| {
            let folded = folded(key);
            let is_disguised = folded != key && known.contains(&folded.as_str());
            key.is_ascii() && !key.contains('\\') && !is_disguised && keys.insert(folded)
        })
    }
}

/// Returns a key as the most lenient servers compare it.
pub(super) fn folded(key: &str) -> String {
    key.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

impl<'de> Deserialize<'de> for Envelope<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Splitter { splits_params: true })
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(deserializer.deserialize_any(Splitter { splits_params: false })?.members)
    }
}

struct Splitter {
    splits_params: bool,
}

impl<'de> Visitor<'de> for Splitter {
    type Value = Envelope<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut all = Vec::new();
        let mut params = None;
        while let Some(quoted) = map.next_key::<&RawValue>()?.map(RawValue::get) {
            let key = &quoted[1..quoted.len() - 1];
            if self.splits_params && key == "params" {
                params = Some(map.next_value()?);
                all.push((key, RawValue::NULL));
            } else {
                all.push((key, map.next_value()?));
            }
        }
        Ok(Envelope { members: Members { is_object: true, all }, params })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        IgnoredAny.visit_seq(items).map(|_| Envelope::default())
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Envelope::default())
    }
}
