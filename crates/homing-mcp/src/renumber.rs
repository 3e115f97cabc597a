//! Keeps apart the IDs of the servers that one client's session has been with.
//!
//! Each server numbers its questions and events from the start. The part of a session at one
//! server is a *leg*. From the second leg on, an ID is shown to the client as `homing-LEG-ID`, so
//! the client's reply says where it belongs, and nothing has to be remembered.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::observe::Seen;

const PREFIX: &str = "homing-";

/// Returns the ID that the client sees for one of a later leg.
pub fn marked_id(leg: u32, id: &str) -> String {
    format!("{PREFIX}{leg}-{id}")
}

/// Returns the leg and the server's own ID, unless the ID is of the first leg.
pub fn split_id(marked: &str) -> Option<(u32, &str)> {
    let (leg, id) = marked.strip_prefix(PREFIX)?.split_once('-')?;
    Some((leg.parse().ok()?, id))
}

/// Rewrites a server's question, or its cancellation. Returns `None` if the message needs no change.
pub fn mark(text: &str, seen: &Seen, leg: u32) -> Option<String> {
    if leg == 0 || seen.method.is_none() {
        return None;
    }
    let marked = |id: &str| Value::from(marked_id(leg, id)).to_string();
    match &seen.id {
        Some(id) => replaced(text, &["id"], &marked(id)),
        None => replaced(text, &["params", "requestId"], &marked(seen.cancels.as_ref()?)),
    }
}

/// Restores the ID in a client's reply, and returns its leg. `None` stands for the first leg.
pub fn unmark(text: &str, seen: &Seen) -> Option<(u32, String)> {
    let marked: String = serde_json::from_str(seen.response_id()?).ok()?;
    let (leg, id) = split_id(&marked)?;
    Some((leg, replaced(text, &["id"], id)?))
}

/// Replaces the value at `path` by the JSON text `new`. All other values keep their text.
pub(crate) fn replaced(json: &str, path: &[&str], new: &str) -> Option<String> {
    let Some((key, rest)) = path.split_first() else { return Some(new.to_owned()) };
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let inner = RawValue::from_string(replaced(members.get(*key)?.get(), rest, new)?).ok()?;
    members.insert((*key).to_owned(), &inner);
    serde_json::to_string(&members).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::{Framing, Observer};

    fn seen(text: &str) -> Seen {
        let mut found = Seen::default();
        Observer::new(Framing::Json).push(text.as_bytes(), |seen| found = seen);
        found
    }

    #[test]
    fn a_reply_returns_to_its_leg_with_the_servers_own_id() {
        for id in ["0", "-1", r#""0""#, r#""homing-1-\"a""#] {
            let question = format!(r#"{{"id":{id},"method":"roots/list"}}"#);
            assert_eq!(mark(&question, &seen(&question), 0), None);
            let shown = seen(&mark(&question, &seen(&question), 2).unwrap()).id.unwrap();
            let reply = |id: &str| format!(r#"{{"id":{id},"result":1.50}}"#);
            assert_eq!(unmark(&reply(&shown), &seen(&reply(&shown))), Some((2, reply(id))));
        }
    }
}
