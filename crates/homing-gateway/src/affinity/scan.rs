//! Finds the IDs of A2A in JSON, or in a stream of JSON events, without keeping the text.
//!
//! Only the outermost object and those under A2A's envelope keys are read, so that IDs in a
//! message's parts or metadata are ignored. Malformed JSON is left for its recipient to refuse.

use crate::limits::ID_BYTES_MAX;

/// A2A nests its envelopes three deep, as in `{"result": {"task": {…}}}`.
const DEPTH_MAX: usize = 3;

/// The string fields of one object that matter.
#[derive(Debug, Default)]
pub(super) struct Ids {
    pub(super) is_nested: bool,
    pub(super) id: Option<Vec<u8>>,
    pub(super) task: Option<Vec<u8>>,
    pub(super) context: Option<Vec<u8>>,
    pub(super) method: Option<Vec<u8>>,
}

/// Reads text in pieces of any size.
#[derive(Default)]
pub(super) struct Scanner {
    /// The open objects that are read, each with the key whose value comes next.
    objects: Vec<(Ids, Option<Field>)>,
    /// The open arrays and objects within them that are not.
    skipped: usize,
    is_in_string: bool,
    is_escaped: bool,
    text: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Id,
    Task,
    Context,
    Method,
    Envelope,
    Other,
}

impl Scanner {
    /// Reads more text, and passes each object that it completes to `found`.
    pub(super) fn push(&mut self, bytes: &[u8], mut found: impl FnMut(Ids)) {
        for &byte in bytes {
            if self.is_in_string {
                self.on_string_byte(byte);
                continue;
            }
            match byte {
                b'{' if self.expects_envelope() => {
                    let is_nested = self.is_in_object();
                    self.objects.push((Ids { is_nested, ..Ids::default() }, None));
                }
                _ if !self.is_in_object() => {}
                b'"' => self.is_in_string = true,
                b'{' | b'[' => self.skipped += 1,
                b'}' | b']' if self.skipped > 0 => self.skipped -= 1,
                b'}' => found(self.objects.pop().unwrap_or_default().0),
                b',' if self.skipped == 0 => {
                    if let Some((_, field)) = self.objects.last_mut() {
                        *field = None;
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn is_in_object(&self) -> bool {
        !self.objects.is_empty()
    }

    /// Returns what has been read of the objects that are still open.
    pub(super) fn unfinished(self) -> impl Iterator<Item = Ids> {
        self.objects.into_iter().map(|(ids, _)| ids)
    }

    fn expects_envelope(&self) -> bool {
        self.skipped == 0
            && self.objects.len() < DEPTH_MAX
            && self.objects.last().is_none_or(|(_, field)| *field == Some(Field::Envelope))
    }

    fn on_string_byte(&mut self, byte: u8) {
        match (byte, std::mem::take(&mut self.is_escaped)) {
            (b'\\', false) => self.is_escaped = true,
            (b'"', false) => self.on_string_end(),
            // This event is not JSON, but the next may be.
            (b'\n', _) => *self = Self::default(),
            _ if self.skipped == 0 && self.text.len() < ID_BYTES_MAX => self.text.push(byte),
            _ => {}
        }
    }

    fn on_string_end(&mut self) {
        self.is_in_string = false;
        if self.skipped == 0
            && let Some((ids, field)) = self.objects.last_mut()
        {
            // Protocol Buffers' JSON may write an absent ID as an empty string.
            let value = || Some(self.text.clone()).filter(|text| !text.is_empty());
            match *field {
                None => *field = Some(Field::of(&self.text)),
                Some(Field::Id) => ids.id = value(),
                Some(Field::Task) => ids.task = value(),
                Some(Field::Context) => ids.context = value(),
                Some(Field::Method) => ids.method = value(),
                Some(Field::Envelope | Field::Other) => {}
            }
        }
        self.text.clear();
    }
}

impl Field {
    fn of(key: &[u8]) -> Self {
        match key {
            b"id" => Self::Id,
            b"taskId" | b"task_id" => Self::Task,
            b"contextId" | b"context_id" => Self::Context,
            b"method" => Self::Method,
            b"params" | b"result" | b"task" | b"message" | b"msg" | b"request" => Self::Envelope,
            b"statusUpdate" | b"status_update" => Self::Envelope,
            b"artifactUpdate" | b"artifact_update" => Self::Envelope,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_in_pieces_of_any_size_and_only_in_envelopes() {
        let text = concat!(
            ": a comment with {\"a quote\n\n",
            r#"data: {"id":7,"result":{"task":{"metadata":{"taskId":"no","task":{"id":"no"}},"#,
            r#""history":[{"contextId":"no"}],"note":"\"}\\","id":"t\/1","contextId":"c1"}}}"#,
            "\n\n",
            r#"data: {"statusUpdate": {"task_id": "t2", "contextId": "", "final": true}}"#,
        );
        for size in 1..=text.len() {
            let (mut scanner, mut found) = (Scanner::default(), Vec::new());
            for piece in text.as_bytes().chunks(size) {
                scanner.push(piece, |ids| found.extend([ids.id, ids.task, ids.context]));
            }
            let found: Vec<_> =
                found.iter().flatten().map(|id| String::from_utf8_lossy(id)).collect();
            assert_eq!(found, ["t/1", "c1", "t2"], "pieces of {size}");
        }
    }
}
