//! Where a client's roots stand in a message, and what takes their place.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

const LIST_CHANGED: &str = "notifications/roots/list_changed";
/// The [`folded`] key under which `serde_json` reads a string as JSON, which could hide roots.
const RAW_VALUE: &[u8] = b"SERDEJSONPRIVATERAWVALUE";
/// A [`folded`] key is cut at this length, which is more than that of any key that matters.
const FOLDED_BYTES_MAX: usize = 48;
pub(super) const WITHHELD: &str = r#""notifications/homing/withheld""#;

/// An object whose members are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    Message,
    Params,
    Meta,
    InputResponses,
    Result,
}

/// A value that matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Version,
    Method,
    Capabilities,
    Roots,
}

/// What a member of such an object is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Object(Object),
    Field(Field),
}

impl Object {
    pub(super) fn role(self, key: &str) -> Option<Role> {
        Some(match (self, folded(key, &mut [0; _])) {
            (Self::Result, b"ROOTS") | (_, RAW_VALUE) => Role::Field(Field::Roots),
            (Self::Message, b"JSONRPC") => Role::Field(Field::Version),
            (Self::Message, b"METHOD") => Role::Field(Field::Method),
            (Self::Message, b"PARAMS") => Role::Object(Self::Params),
            (Self::Message, b"RESULT") | (Self::InputResponses, _) => Role::Object(Self::Result),
            (Self::Params, b"META") => Role::Object(Self::Meta),
            (Self::Params, b"INPUTRESPONSES") => Role::Object(Self::InputResponses),
            (Self::Params, b"CAPABILITIES")
            | (Self::Meta, b"IOMODELCONTEXTPROTOCOLCLIENTCAPABILITIES") => {
                Role::Field(Field::Capabilities)
            }
            _ => return None,
        })
    }
}

impl Field {
    /// Returns what takes the place of a value, if anything does. It is never longer.
    pub(super) fn replacement(self, value: &[u8]) -> Option<String> {
        match (self, value) {
            (Self::Method, _) if value.len() > LIST_CHANGED.len() => {
                let method: String = serde_json::from_slice(value).ok()?;
                (method == LIST_CHANGED).then(|| WITHHELD.to_owned())
            }
            (Self::Capabilities, [b'{', _, _, ..]) => {
                let Ok(mut all) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(value)
                else {
                    // Python would still read it, for example with `NaN` in it.
                    return Some("{}".to_owned());
                };
                let announced = all.len();
                all.retain(|key, _| !matches!(folded(key, &mut [0; _]), b"ROOTS" | RAW_VALUE));
                (all.len() < announced).then(|| serde_json::to_string(&all).expect("it is JSON"))
            }
            (Self::Roots, [b'[' | b'{' | b'"', _, _, ..]) => Some("[]".to_owned()),
            _ => None,
        }
    }
}

/// Returns a key as lenient servers compare it: Go folds case, including `ſ` to `S`, and Python
/// also accepts `input_responses`.
fn folded<'a>(key: &str, buffer: &'a mut [u8; FOLDED_BYTES_MAX]) -> &'a [u8] {
    let key = if key.is_ascii() { Cow::from(key) } else { key.to_uppercase().into() };
    let letters = key.bytes().filter(u8::is_ascii_alphanumeric);
    let mut length = 0;
    for (place, letter) in buffer.iter_mut().zip(letters) {
        *place = letter.to_ascii_uppercase();
        length += 1;
    }
    &buffer[..length]
}
