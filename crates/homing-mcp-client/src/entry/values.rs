//! Reads and builds the JSON of requests and results, whose values stay as they were written.

use std::fmt;

use data_encoding::HEXLOWER;
use homing_api::{ApiError, Code};
use homing_mcp::message::Message;
use homing_mcp::scan::replace_lone_surrogates;
use homing_os::random::random_seed;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use crate::client::session::{RawObject, raw};
use crate::limits::SHOWN_BYTES_MAX;

/// The parameters of `tools/call`.
pub struct CallParams<'a> {
    /// The tool's name.
    pub name: String,
    arguments: Option<&'a RawValue>,
}

impl<'a> CallParams<'a> {
    /// Returns `None` unless the parameters name a tool. The arguments are not read yet.
    pub(crate) fn of(params: &'a RawObject) -> Option<Self> {
        let arguments = params.get("arguments").map(Box::as_ref);
        let arguments = arguments.filter(|json| json.get() != "null");
        Some(Self { name: member(params, "name")?, arguments })
    }

    /// Reads the arguments.
    ///
    /// # Errors
    /// `usage` if they are invalid.
    pub fn arguments<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let json = self.arguments.map_or("{}", RawValue::get);
        // A model may write half an emoji.
        let repaired = |_| serde_json::from_str(&replace_lone_surrogates(json));
        serde_json::from_str(json).or_else(repaired).map_err(|error| {
            ApiError::new(Code::Usage, format!("the arguments of {} are invalid", self.name))
                .why(error.to_string())
        })
    }
}

/// Returns the members of a JSON object.
pub fn object(value: &impl Serialize) -> RawObject {
    serde_json::from_str(raw(value).get()).unwrap_or_default()
}

pub(crate) fn member<T: DeserializeOwned>(object: &RawObject, key: &str) -> Option<T> {
    serde_json::from_str(object.get(key)?.get()).ok()
}

/// Reads one member from the text of an object, in one pass and without copying the others.
pub(crate) fn part<T: DeserializeOwned>(json: &str, key: &str) -> Option<T> {
    let visitor = OneMember { key, value: None };
    serde_json::Deserializer::from_str(json).deserialize_map(visitor).ok()?
}

/// Keeps the value of one key. Of two equal keys the last counts, as in most parsers.
struct OneMember<'a, T> {
    key: &'a str,
    value: Option<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for OneMember<'_, T> {
    type Value = Option<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Option<T>, A::Error> {
        while let Some(key) = members.next_key::<String>()? {
            if key == self.key {
                self.value = Some(members.next_value()?);
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(self.value)
    }
}

pub(super) fn add_meta(object: &mut RawObject, key: &str, value: &impl Serialize) {
    let mut meta: RawObject = member(object, "_meta").unwrap_or_default();
    meta.insert(key.to_owned(), raw(value));
    object.insert("_meta".to_owned(), raw(&meta));
}

pub(super) fn notification(method: &str, params: &impl Serialize) -> Message {
    Message::new(&json!({ "jsonrpc": "2.0", "method": method, "params": params }))
}

pub(super) fn with_params(message: &Message, change: impl FnOnce(&mut RawObject)) -> Message {
    let mut whole: RawObject = serde_json::from_str(&message.line).unwrap_or_default();
    let mut params = member(&whole, "params").unwrap_or_default();
    change(&mut params);
    whole.insert("params".to_owned(), raw(&params));
    message_of(&raw(&whole))
}

pub(super) fn message_of(json: &RawValue) -> Message {
    Message::of_line(json.get().to_owned())
}

pub(crate) fn json_of(message: Message) -> Box<RawValue> {
    RawValue::from_string(message.line).unwrap_or_default()
}

/// Returns whether a server may ask this. Roots are folders of the user's machine, and the list of
/// the client's tasks would have those of other servers.
pub(crate) fn is_for_client(question: &Message) -> bool {
    !matches!(question.seen.method.as_deref(), None | Some("roots/list" | "tasks/list"))
}

pub(crate) fn random_id() -> String {
    HEXLOWER.encode(&random_seed()[..16])
}

/// Builds a tool's result. Others' text stays within JSON strings, so it cannot forge its label.
pub fn structured(value: &impl Serialize, is_error: bool) -> RawObject {
    let value = raw(value);
    RawObject::from([
        ("content".to_owned(), raw(&json!([{ "type": "text", "text": value.get() }]))),
        ("structuredContent".to_owned(), value),
        ("isError".to_owned(), raw(&is_error)),
    ])
}

/// Takes as many items as a model should read at once, and at least one.
pub(super) fn fitting<T: Serialize>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    let fits = |item: &T| {
        let is_first = bytes == 0;
        bytes += raw(item).get().len();
        is_first || bytes <= SHOWN_BYTES_MAX
    };
    items.into_iter().take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_is_read_whatever_the_others_hold() {
        let json = r#"{"a":"\ud83d","b":1,"c":[1e999,{"b":3}],"\u0062":2}"#;
        assert_eq!(part(json, "b"), Some(2));
        assert_eq!(part::<u8>(json, "d"), None);
        assert_eq!(part::<String>(json, "b"), None);
        assert_eq!(part::<u8>("[1]", "b"), None);
    }

    #[test]
    fn a_call_needs_a_name_and_may_lack_arguments() {
        for params in [json!({ "name": "t" }), json!({ "name": "t", "arguments": null })] {
            let params = object(&params);
            assert!(CallParams::of(&params).unwrap().arguments::<RawObject>().unwrap().is_empty());
        }
        assert!(CallParams::of(&object(&json!({ "name": 7 }))).is_none());
    }
}
