//! Screens the URL of a request in A2A's REST binding.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::screen::{Role, Screen, TASK, folded};

const IN_PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b':').remove(b'-').remove(b'_').remove(b'.');

/// Returns the segments of a path, without what some servers ignore in them.
pub fn words_of_path(path: &str) -> Vec<String> {
    let plain = decoded(path);
    let segments = plain.split('/').filter_map(|segment| segment.split(';').next());
    segments.map(folded).filter(|word| !word.is_empty()).collect()
}

impl Screen<'_> {
    /// Screens a path and its query, and returns them joined.
    pub fn url(&mut self, path: &str, query: Option<&str>) -> Option<String> {
        let words = words_of_path(path);
        match words.last()?.as_str() {
            "messagesend" | "messagestream" => self.on_method("SendMessage"),
            "tasks" => self.on_method("ListTasks"),
            _ if words.iter().any(|it| it == "tasks") => self.on_method("GetTask"),
            _ => return None,
        }
        // Express splits a path before it decodes it, and Starlette afterwards.
        let split_first = self.path(path);
        let decoded_first = self.path(&decoded(split_first.as_deref().unwrap_or(path)));
        let encoded = decoded_first.map(|it| utf8_percent_encode(&it, IN_PATH).to_string());
        let new_path = encoded.or(split_first);
        let new_query = query.and_then(|it| replace_parts(it, "&", |pair| self.parameter(pair)));
        if new_path.is_none() && new_query.is_none() {
            return None;
        }
        let path = new_path.as_deref().unwrap_or(path);
        let query = new_query.as_deref().or(query);
        Some(query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}")))
    }

    /// Screens the segments between `tasks` and `pushNotificationConfigs`.
    pub(super) fn path(&mut self, path: &str) -> Option<String> {
        let mut is_task = false;
        replace_parts(path, "/", |segment| {
            let segment = decoded(segment);
            let segment = segment.split(';').next().unwrap_or_default();
            match folded(segment).as_str() {
                "tasks" => is_task = true,
                "pushnotificationconfigs" if !path.contains("..") => is_task = false,
                _ if is_task => return self.segment(segment),
                _ => {}
            }
            None
        })
    }

    fn segment(&mut self, segment: &str) -> Option<String> {
        self.text(TASK, segment).or_else(|| {
            let (id, verb) = segment.rsplit_once(':')?;
            Some(format!("{}:{}", self.text(TASK, id)?, utf8_percent_encode(verb, IN_PATH)))
        })
    }

    fn parameter(&mut self, pair: &str) -> Option<String> {
        let (key, value) = pair.split_once('=')?;
        let value = self.text(Role::of_key(&folded(&decoded(key)))?, &decoded(value))?;
        Some(format!("{key}={}", utf8_percent_encode(&value, IN_PATH)))
    }
}

fn replace_parts(
    text: &str,
    separator: &str,
    mut replace: impl FnMut(&str) -> Option<String>,
) -> Option<String> {
    let parts = text.split(separator).map(|it| replace(it).map_or(Cow::Borrowed(it), Cow::Owned));
    Some(parts.collect::<Vec<_>>().join(separator)).filter(|new| new != text)
}

fn decoded(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}
