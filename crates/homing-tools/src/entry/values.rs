//! Reads the arguments of the entry's tools, and builds their results.

use homing_api::{ApiError, Code};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::client::session::{RawObject, raw};
use crate::limits::SHOWN_BYTES_MAX;

#[derive(Deserialize)]
pub(super) struct CallParams {
    pub(super) name: String,
    arguments: Option<Box<RawValue>>,
    #[serde(rename = "_meta")]
    pub(super) meta: Option<Map<String, Value>>,
}

impl CallParams {
    pub(super) fn arguments<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        serde_json::from_str(self.arguments.as_deref().map_or("{}", RawValue::get)).map_err(
            |error| {
                ApiError::new(Code::Usage, format!("the arguments of {} are invalid", self.name))
                    .why(error.to_string())
            },
        )
    }
}

pub(super) fn members(object: &RawValue) -> RawObject {
    serde_json::from_str(object.get()).unwrap_or_default()
}

/// Builds a tool's result. Others' text stays within JSON strings, so it cannot forge its label.
pub(super) fn structured(value: &impl Serialize, is_error: bool) -> RawObject {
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
