//! Prints a streamed reply, and remembers enough to continue it without gaps or repeats.

use std::collections::BTreeMap;

use homing_mcp_client::a2a::reply::{Kind, Reply, is_settled, part_texts, parts};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::output;

/// The maximum number of artifacts tracked; text from any others may be printed twice.
const ARTIFACTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Transcript {
    /// The length and the hash of the text printed so far, by artifact ID.
    printed: BTreeMap<String, (usize, Sha256)>,
    /// The ID of the artifact or message that was printed last.
    last_id: Option<Value>,
    line_open: bool,
    /// The latest status message, which is the answer if there is no other.
    status: String,
    /// Whether that message still lacks its line break.
    status_open: bool,
    /// Whether the status messages are pieces of one text. Strands sends one for each token, and only
    /// a piece that begins with a space shows that.
    has_tokens: bool,
    /// Whether the first event may be the task as it was before our message.
    may_be_stale: bool,
    /// That event, until another replaces it.
    stale: Option<Reply>,
}

impl Transcript {
    pub(super) fn new(is_follow_up: bool) -> Self {
        Self { may_be_stale: is_follow_up, ..Self::default() }
    }

    pub(super) fn print(&mut self, reply: &Reply) {
        let settled = reply.state().is_some_and(|state| is_settled(&state));
        let is_stale = std::mem::take(&mut self.may_be_stale) && reply.kind == Kind::Task;
        self.stale = is_stale.then(|| reply.clone());
        match reply.kind {
            _ if is_stale => return,
            Kind::Message => self.write(&reply.text(), &reply.body["messageId"], true),
            Kind::ArtifactUpdate => {
                self.print_artifact(&reply.body["artifact"], reply.body["append"] == true);
            }
            Kind::Task if settled => {
                for artifact in reply.body["artifacts"].as_array().into_iter().flatten() {
                    self.print_artifact(artifact, false);
                }
            }
            Kind::Task | Kind::StatusUpdate => {}
        }
        let status = reply.status_text();
        if settled && self.last_id.is_none() {
            let answer = Some(reply.text()).filter(|text| !text.is_empty());
            let answer = answer.unwrap_or_else(|| self.status.clone());
            self.write(&answer, &Value::Null, false);
        } else if !status.is_empty() && (settled || reply.kind == Kind::StatusUpdate) {
            self.print_status(status, settled);
        }
    }

    pub(super) fn finish(mut self) {
        if let Some(only) = self.stale.take() {
            self.print(&only);
        }
        self.end_status();
        self.end_line();
    }

    /// Prints a piece of an artifact, or as much of a whole one as the stream has not delivered.
    fn print_artifact(&mut self, artifact: &Value, is_piece: bool) {
        let id = &artifact["artifactId"];
        let text = part_texts(&artifact["parts"]).concat();
        let known = id.as_str().and_then(|id| self.printed.remove(id));
        let (length, hash) = known.unwrap_or_default();
        let is_printed = |start: &str| Sha256::digest(start) == hash.clone().finalize();
        match text.split_at_checked(length).filter(|_| length > 0 && !is_piece) {
            Some((start, rest)) if is_printed(start) => self.write(rest, id, true),
            _ => self.write(&parts(&artifact["parts"]), id, is_piece),
        }
        let (length, hash) = if is_piece { (length, hash) } else { Default::default() };
        if let Some(id) = id.as_str().filter(|_| self.printed.len() < ARTIFACTS_MAX) {
            self.printed.insert(id.to_owned(), (length + text.len(), hash.chain_update(text)));
        }
    }

    fn print_status(&mut self, status: String, is_last: bool) {
        self.has_tokens |= status.starts_with(char::is_whitespace);
        if is_last {
            self.end_line();
        }
        if is_last || !self.has_tokens {
            self.end_status();
        }
        output::inform_in_line(&status);
        self.status_open = !status.ends_with('\n');
        self.status = status;
    }

    fn end_status(&mut self) {
        if std::mem::take(&mut self.status_open) {
            output::inform("");
        }
    }

    fn end_line(&mut self) {
        if std::mem::take(&mut self.line_open) {
            output::print("\n");
        }
    }

    /// Writes text on a new line, unless it continues the text that was printed last.
    fn write(&mut self, text: &str, id: &Value, continues: bool) {
        if text.is_empty() {
            return;
        }
        self.end_status();
        if !continues || self.last_id.as_ref() != Some(id) {
            self.end_line();
        }
        output::print(text);
        (self.last_id, self.line_open) = (Some(id.clone()), !text.ends_with('\n'));
    }
}
