//! JSON whose numbers keep every digit.
//!
//! A [`Value`] holds a number in 64 bits, so it rounds `18446744073709551617` and turns `1.10` into
//! `1.1`. The bodies of messages belong to their senders and pass through these types instead.
//! They work only with `serde_json`'s own readers and writers.

use std::fmt;
use std::str::FromStr;

use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::Value;
use serde_json::value::RawValue;

/// A JSON value that serialises like a [`Value`], except that numbers stay as they were written.
#[derive(Clone, Debug)]
pub struct ExactJson(Box<RawValue>);

impl ExactJson {
    /// Returns the value with its numbers rounded to 64 bits.
    #[must_use]
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.0.get()).expect("checked when it was created")
    }

    /// Refuses what a reader of [`Value`]s could not parse, which also limits the nesting.
    pub(crate) fn new(text: Box<RawValue>) -> serde_json::Result<Self> {
        serde_json::from_str::<Value>(text.get())?;
        Ok(Self(text))
    }
}

impl FromStr for ExactJson {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> serde_json::Result<Self> {
        Self::new(serde_json::from_str(text)?)
    }
}

/// Writes the value on one line, or indented with `{:#}`.
impl fmt::Display for ExactJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write =
            if f.alternate() { serde_json::to_string_pretty } else { serde_json::to_string };
        f.write_str(&write(self).map_err(|_| fmt::Error)?)
    }
}

impl Serialize for ExactJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Part(&self.0).serialize(serializer)
    }
}

/// Reads an optional member, in which `null` is a value like any other.
pub(crate) fn member<'de, D: Deserializer<'de>>(json: D) -> Result<Option<ExactJson>, D::Error> {
    ExactJson::new(Deserialize::deserialize(json)?).map(Some).map_err(de::Error::custom)
}

/// A value within an [`ExactJson`].
struct Part<'a>(&'a RawValue);

impl Serialize for Part<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.0.get();
        let invalid = <S::Error as ser::Error>::custom;
        match text.bytes().next() {
            Some(b'{') => {
                let Members(members) = serde_json::from_str(text).map_err(invalid)?;
                serializer.collect_map(members.iter().map(|(name, text)| (name, Part(text))))
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text).map_err(invalid)?;
                serializer.collect_seq(items.into_iter().map(Part))
            }
            // Needless escapes would count towards the size of a message.
            Some(b'"') => {
                serializer.serialize_str(&serde_json::from_str::<String>(text).map_err(invalid)?)
            }
            _ => self.0.serialize(serializer),
        }
    }
}

/// The members of an object, in their order.
pub(crate) struct Members(pub(crate) Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::documents::SendRequest;

    #[test]
    fn only_spacing_and_escapes_change() {
        let written =
            "{ \"z\": [18446744073709551617, 1.10,\r\n-0, 1E+2], \"\\u00e9\": \"\\u00e9\\n\" }";
        let json: ExactJson = written.parse().unwrap();
        assert_eq!(json.to_string(), r#"{"z":[18446744073709551617,1.10,-0,1E+2],"é":"é\n"}"#);
    }

    #[test]
    fn what_a_plain_reader_would_refuse_is_refused() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        for text in ["", "{", "1e999", r#""\ud800""#, &deep] {
            assert!(text.parse::<ExactJson>().is_err(), "{text}");
        }
    }

    #[test]
    fn null_is_a_body_and_other_members_are_checked_as_usual() {
        let read = serde_json::from_str::<SendRequest>;
        let request = r#"{"peer":"b","json":null}"#;
        assert_eq!(serde_json::to_string(&read(request).unwrap()).unwrap(), request);
        assert!(read(r#"{"peer":"b"}"#).unwrap().json.is_none());
        assert!(read(r#"{"peer":"b","jsn":1}"#).unwrap_err().to_string().contains("jsn"));
    }

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            any::<String>().prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::vec((any::<String>(), inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn ordinary_values_are_written_as_serde_json_writes_them(value in values()) {
            let json: ExactJson = format!("{value:#}").parse().unwrap();
            prop_assert_eq!(json.to_string(), value.to_string());
            prop_assert_eq!(format!("{json:#}"), format!("{value:#}"));
            prop_assert_eq!(json.to_value(), value);
        }
    }
}
