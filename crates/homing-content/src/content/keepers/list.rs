//! The list of a reference's keepers, as its owner gives it.

use std::collections::BTreeMap;

use homing_api::{ApiError, Code};
use homing_control::agent::{peer_ref, tag_ref};
use homing_core::io::{Meaning, PeerRef, RosterEntry};
use homing_core::references::limits::KEEPERS_MAX;
use homing_types::Name;
use homing_types::fleet::TagRef;
use minicbor::encode::{Error, Write};
use minicbor::{Decode, Encode, Encoder};
use serde::{Deserialize, Serialize};

/// Who should keep a reference, as its owner has put it. Names and tags pass on to new hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
pub struct Keepers {
    /// Agents and tags.
    #[n(1)]
    pub names: Vec<String>,
    /// How many members of each tag must have a copy. Without a number, two do if they can.
    #[n(2)]
    pub copies: Option<u32>,
    /// What each name and tag stood for. A list from version 0.4.0 does not say.
    #[cbor(n(3), encode_with = "encode_meanings")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meanings: Option<BTreeMap<String, Meaning>>,
}

impl Keepers {
    /// Checks the limits and the spelling, but not whether anyone has these names.
    ///
    /// # Errors
    /// `usage`, `limit_reached`.
    pub fn check(&self) -> Result<(), ApiError> {
        if self.names.len() > KEEPERS_MAX {
            let message = format!("at most {KEEPERS_MAX} keepers can be named");
            return Err(ApiError::new(Code::LimitReached, message).hint("name fewer keepers"));
        }
        for name in &self.names {
            if tag_ref(name)?.is_none() {
                peer_ref(name)?;
            }
        }
        match self.copies {
            Some(copies) if !(1..=KEEPERS_MAX).contains(&(copies as usize)) => Err(ApiError::new(
                Code::Usage,
                format!("the number of copies must be from 1 to {KEEPERS_MAX}"),
            )),
            Some(_) if self.tags().next().is_none() => {
                Err(ApiError::new(Code::Usage, "a number of copies needs a tag among the keepers")
                    .why("each keeper that is named has one copy")
                    .hint("add one, such as --keepers tag:store"))
            }
            _ => Ok(()),
        }
    }

    /// Lists the keepers that are single agents.
    pub fn agents(&self) -> impl Iterator<Item = &String> {
        self.names.iter().filter(|name| matches!(tag_ref(name), Ok(None)))
    }

    /// Returns whether it names a member, or one of its tags.
    pub(crate) fn includes(&self, entry: &RosterEntry) -> bool {
        let member = &entry.membership;
        let held = member.name.as_ref().filter(|_| entry.holds_name);
        let is_in = |fleet: Option<Name>| fleet.is_none_or(|it| it == *member.fleet_name());
        let described = Meaning::of_member(member.fleet(), member.node_id(), member.role());
        self.names.iter().any(|text| {
            let is_named = match (tag_ref(text), peer_ref(text)) {
                (Ok(Some(it)), _) => member.tags.contains(&it.tag) && is_in(it.fleet),
                (_, Ok(PeerRef::NodeId(id))) => id == member.node_id(),
                (_, Ok(PeerRef::Name(name))) => held == Some(&name),
                (_, Ok(PeerRef::Member(it))) => held == Some(&it.member) && is_in(Some(it.fleet)),
                _ => false,
            };
            match self.meaning(text) {
                Some(it) => it.holder == described.holder || (is_named && it.passes_to(&described)),
                None => is_named,
            }
        })
    }

    pub(super) fn meaning(&self, text: &str) -> Option<&Meaning> {
        self.meanings.as_ref()?.get(text)
    }

    /// Lists the tags, each with its text.
    pub(super) fn tags(&self) -> impl Iterator<Item = (&String, TagRef)> {
        self.names.iter().filter_map(|name| Some((name, tag_ref(name).ok()??)))
    }
}

/// Writes shorter names first, as deterministic CBOR requires. A keeper refuses any other order.
fn encode_meanings<C, W: Write>(
    meanings: &Option<BTreeMap<String, Meaning>>,
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), Error<W::Error>> {
    let Some(meanings) = meanings else { return encoder.null()?.ok() };
    let mut entries: Vec<_> = meanings.iter().collect();
    entries.sort_by_key(|(name, _)| name.len());

    encoder.map(entries.len() as u64)?;
    for (name, meaning) in entries {
        encoder.str(name)?.encode_with(meaning, context)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use homing_types::cbor;

    use super::*;

    #[test]
    fn a_keeper_reads_the_list_whatever_the_lengths_of_its_names() {
        let names = ["alpha", "beta", "tag:store", "vault"].map(String::from);
        let meanings = names.clone().map(|name| (name, Meaning::default()));
        for meanings in [None, Some(meanings.into())] {
            let keepers = Keepers { names: names.to_vec(), copies: None, meanings };
            assert_eq!(cbor::decode(&cbor::encode(&keepers), usize::MAX), Ok(keepers));
        }
    }
}
