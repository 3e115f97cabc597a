//! Screens the JSON of a request, in JSON-RPC or in A2A's REST binding.
//!
//! Every member is read that some server would take for an ID: a repeated key, another spelling,
//! and a number or array, which JavaScript turns into a string. All other bytes stay as they are.

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::abridge::MARK;
use super::screen::{Role, Screen, TASK, Unreadable, folded};
use crate::methods::{METHODS, Method, Subject};
use crate::rules::members::Members;

/// The [`folded`] keys of the objects that hold IDs. Arguments, parts and metadata are users' data.
const HOLDERS: [&str; 9] = [
    "params",
    "message",
    "request",
    "configuration",
    "config",
    "taskpushnotificationconfig",
    "notifications",
    "meta",
    "iomodelcontextprotocolrelatedtask",
];
/// No ID of either protocol lies deeper.
const DEPTH_MAX: usize = 6;
/// The values that are read in one body, which bounds the work and the growth of the body.
const VALUES_MAX: usize = 16_384;

/// A pass over one body.
struct Walk<'s, 'c, 'a> {
    screen: &'s mut Screen<'c>,
    /// Slices of the body in their order, and what replaces them.
    edits: Vec<(&'a str, String)>,
    /// Whether `name` is that of a tool or prompt in the current message.
    names_tool: bool,
    values: usize,
}

impl Screen<'_> {
    /// Screens a body, after the request's URL.
    pub fn json(&mut self, body: &[u8]) -> Result<Option<Vec<u8>>, Unreadable> {
        let text = str::from_utf8(body).map_err(|_| Unreadable)?;
        let json = text.trim_start_matches('\u{feff}').trim_ascii();
        let is_rest = self.asked.methods > 0;
        let mut walk = Walk { screen: self, edits: Vec::new(), names_tool: false, values: 0 };
        let messages = if json.starts_with('[') { items(json)? } else { vec![json] };
        for message in messages {
            if message.starts_with('{') {
                walk.message(message, is_rest)?;
            } else {
                parse::<&RawValue>(message)?;
            }
        }
        Ok((!walk.edits.is_empty()).then(|| edited(text, &walk.edits).into_bytes()))
    }
}

impl<'a> Walk<'_, '_, 'a> {
    fn message(&mut self, json: &'a str, is_rest: bool) -> Result<(), Unreadable> {
        let members = members(json)?;
        let mut is_call = is_rest;
        self.names_tool = !is_rest;
        for (_, value) in members.iter().filter(|(key, _)| key == "method") {
            if value.contains(MARK) {
                return Err(Unreadable);
            }
            let name = parse::<String>(value).unwrap_or_else(|_| (*value).to_owned());
            let entry = Method::named(&name);
            // Extensions and other versions have methods that the table lacks.
            if entry.is_some() || name.starts_with("tasks/") || is_misspelled(&name) {
                self.screen.on_method(&name);
                self.names_tool &= entry.is_some_and(|it| it.subject != Subject::Task);
                is_call = true;
            }
        }
        // The outermost `id` is that of the request.
        for (key, value) in members.into_iter().filter(|(key, _)| is_call && key != "id") {
            self.member(&key, value, 0)?;
        }
        Ok(())
    }

    fn member(&mut self, key: &str, json: &'a str, depth: usize) -> Result<(), Unreadable> {
        match Role::of_key(key) {
            Some(Role::Name) if self.names_tool && (key, depth) != ("name", 1) => Ok(()),
            Some(Role::Name) if self.names_tool => self.value(Role::Tool, json, depth),
            Some(role) => self.value(role, json, depth),
            // Parameters may be given by position.
            None if HOLDERS.contains(&key) && json.starts_with(['{', '[']) => {
                self.value(TASK, json, depth)
            }
            None => Ok(()),
        }
    }

    fn value(&mut self, role: Role, json: &'a str, depth: usize) -> Result<(), Unreadable> {
        self.values += 1;
        if depth > DEPTH_MAX || self.values > VALUES_MAX {
            return Err(Unreadable);
        }
        if json.starts_with('{') {
            for (key, value) in members(json)? {
                self.member(&key, value, depth + 1)?;
            }
        } else if json.starts_with('[') {
            for item in items(json)? {
                self.value(role, item, depth + 1)?;
            }
        } else if let Some(new) = self.screen.text(role, &scalar(json)?) {
            self.edits.push((json, Value::from(new).to_string()));
        }
        Ok(())
    }
}

fn is_misspelled(method: &str) -> bool {
    let word = folded(method);
    METHODS.iter().any(|it| it.subject == Subject::Task && folded(it.name) == word)
}

/// Returns a string or number as text, and nothing for any other value.
pub(crate) fn scalar(json: &str) -> Result<String, Unreadable> {
    if json.starts_with('"') {
        return parse(json);
    }
    Ok(json.parse::<f64>().map_or_default(|number| number.to_string()))
}

/// Returns the members of an object in their order, with [`folded`] keys.
pub(crate) fn members(json: &str) -> Result<Vec<(String, &str)>, Unreadable> {
    let all = parse::<Members<'_>>(json)?.all;
    if all.len() > VALUES_MAX {
        return Err(Unreadable);
    }
    let key = |raw: &str| {
        if !raw.contains('\\') {
            return Ok(folded(raw));
        }
        parse::<String>(&format!("\"{raw}\"")).map(|key| folded(&key))
    };
    all.into_iter().map(|(raw, value)| Ok((key(raw)?, value.get()))).collect()
}

pub(crate) fn items(json: &str) -> Result<Vec<&str>, Unreadable> {
    Ok(parse::<Vec<&RawValue>>(json)?.into_iter().map(RawValue::get).collect())
}

/// Replaces slices of `text`, which are given in their order.
pub(crate) fn edited(text: &str, edits: &[(&str, String)]) -> String {
    let mut result = String::new();
    let mut done = 0;
    for (old, new) in edits {
        let start = old.as_ptr().addr() - text.as_ptr().addr();
        result.extend([&text[done..start], new.as_str()]);
        done = start + old.len();
    }
    result + &text[done..]
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, Unreadable> {
    serde_json::from_str(json).map_err(|_| Unreadable)
}
