//! Prints a streamed reply, and remembers enough to continue it without gaps or repeats.

use std::collections::BTreeMap;

use homing_tools::a2a::reply::{Kind, Reply, is_settled, part_texts, parts};
use serde_json::Value;

use crate::output;

/// The maximum number of artifacts tracked; text from any others may be printed twice.
const ARTIFACTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Transcript {
    /// The bytes of text printed so far, by artifact ID.
    printed: BTreeMap<String, usize>,
    has_text: bool,
    line_open: bool,
    /// Whether the last status message still lacks its line break.
    status_open: bool,
    /// Whether the status messages are pieces of one text. Strands sends one for each token, and only
    /// a piece that begins with a space shows that.
    has_tokens: bool,
}

impl Transcript {
    pub(super) fn print(&mut self, reply: &Reply) {
        let settled = reply.state().is_some_and(|state| is_settled(&state));
        match reply.kind {
            Kind::Message => self.write(&reply.text(), false),
            Kind::ArtifactUpdate => {
                let (artifact, append) = (&reply.body["artifact"], reply.body["append"] == true);
                self.record(artifact, if append { self.printed_of(artifact) } else { 0 });
                self.write(&reply.text(), append);
            }
            Kind::Task if settled => {
                for artifact in reply.body["artifacts"].as_array().into_iter().flatten() {
                    self.print_rest(artifact);
                }
            }
            Kind::Task | Kind::StatusUpdate => {}
        }
        // Use the final status as the answer if no text has been printed.
        let status = reply.status_text();
        if settled && !self.has_text {
            self.write(&status, false);
        } else if !status.is_empty() && (settled || reply.kind == Kind::StatusUpdate) {
            self.has_tokens |= status.starts_with(char::is_whitespace);
            if settled || !self.has_tokens {
                self.end_status();
            }
            output::inform_in_line(&status);
            self.status_open = !status.ends_with('\n');
        }
        if settled {
            self.end_status();
        }
    }

    fn end_status(&mut self) {
        if std::mem::take(&mut self.status_open) {
            output::inform("");
        }
    }

    pub(super) fn finish(mut self) {
        self.end_status();
        if self.line_open {
            output::print("\n");
        }
    }

    /// Prints the part of a complete artifact that the stream did not deliver.
    fn print_rest(&mut self, artifact: &Value) {
        match (self.printed_of(artifact), part_texts(&artifact["parts"]).concat()) {
            (printed @ 1.., text) if text.is_char_boundary(printed) => {
                self.write(&text[printed..], true)
            }
            _ => self.write(&parts(&artifact["parts"]), false),
        }
        self.record(artifact, 0);
    }

    fn printed_of(&self, artifact: &Value) -> usize {
        artifact["artifactId"].as_str().and_then(|id| self.printed.get(id)).map_or(0, |n| *n)
    }

    fn record(&mut self, artifact: &Value, earlier: usize) {
        if let Some(id) =
            artifact["artifactId"].as_str().filter(|_| self.printed.len() < ARTIFACTS_MAX)
        {
            self.printed
                .insert(id.to_owned(), earlier + part_texts(&artifact["parts"]).concat().len());
        }
    }

    /// Writes text on a new line, unless it continues the previous text.
    fn write(&mut self, text: &str, append: bool) {
        if !text.is_empty() {
            self.end_status();
            let separator = if self.line_open && !append { "\n" } else { "" };
            output::print(&format!("{separator}{text}"));
            (self.has_text, self.line_open) = (true, !text.ends_with('\n'));
        }
    }
}
