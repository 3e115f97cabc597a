//! Parses replies of A2A 1.0 and 0.3 into one form.
//!
//! A reply is a task, message, status update or artifact update. Only its text, state and IDs are
//! interpreted.

use homing_api::{ApiError, Code};
use homing_mcp::observe::TaskState;
use homing_mcp::scan::replace_lone_surrogates;
use serde::Serialize;
use serde_json::{Value, json};

use super::dialect::Binding;

/// Longer task IDs are ignored, because they have to fit in a URL.
const ID_BYTES_MAX: usize = 4_096;

/// LangGraph gives every stored task this status, and keeps its answer only in the history.
const STOCK_STATUS: &str = "Task completed successfully";

/// The type of a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A whole task.
    Task,
    /// An answer without a task.
    #[default]
    Message,
    /// A new state of a task.
    StatusUpdate,
    /// A result of a task, or a part of one.
    ArtifactUpdate,
}

/// A response or stream event from an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply {
    /// What the body is.
    pub kind: Kind,
    /// The object as the agent sent it.
    pub body: Value,
}

impl Reply {
    /// Parses a response body or event; an error response or invalid reply becomes `agent_failed`.
    pub(super) fn read(binding: Binding, bytes: &[u8]) -> Result<Self, ApiError> {
        let text = replace_lone_surrogates(&String::from_utf8_lossy(bytes));
        let value: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|e| invalid(&format!("it is not JSON: {e}")))?;
        if let Some(error) = value.get("error").filter(|e| !e.is_null()) {
            return Err(refused(error));
        }
        let value = match (binding, value) {
            (Binding::JsonRpc, Value::Object(mut answer)) => {
                answer.remove("result").unwrap_or_default()
            }
            (_, value) => value,
        };
        Self::of(value).ok_or_else(|| invalid("it is neither a task nor a message"))
    }

    fn of(mut value: Value) -> Option<Self> {
        // The key in A2A 1.0, and the value of `kind` in 0.3.
        let kinds = [
            ("task", "task", Kind::Task),
            ("message", "message", Kind::Message),
            ("statusUpdate", "status-update", Kind::StatusUpdate),
            ("artifactUpdate", "artifact-update", Kind::ArtifactUpdate),
        ];
        if let Some(&(.., kind)) = kinds.iter().find(|(_, old, _)| value["kind"] == *old) {
            return Some(Self { kind, body: value });
        }
        for (key, _, kind) in kinds {
            if let Some(body) = value.get_mut(key).filter(|b| b.is_object()) {
                return Some(Self { kind, body: body.take() });
            }
        }
        // `GetTask` answers with the task itself.
        let is_task = value["id"].is_string() && value["status"].is_object();
        is_task.then_some(Self { kind: Kind::Task, body: value })
    }

    /// Applies the next event of a stream, so that this is what a call without streaming would have
    /// returned (A2A 1.0 §4.2).
    pub(super) fn apply(&mut self, mut event: Self) {
        let is_update = matches!(event.kind, Kind::StatusUpdate | Kind::ArtifactUpdate);
        if event.kind == Kind::Message && self.kind == Kind::Task {
            return self.remember(event.body);
        }
        if !is_update {
            // A task is often repeated at the end, and not always with its artifacts.
            for key in ["artifacts", "history"] {
                if event.kind == Kind::Task && event.body[key].is_null() {
                    event.set(key, self.body[key].take());
                }
            }
            *self = event;
            return;
        }

        // An update may arrive without a task before it, and needs one to apply to.
        if self.kind != Kind::Task {
            let body = json!({ "id": event.task_id(), "contextId": event.context_id() });
            *self = Self { kind: Kind::Task, body };
        }

        // A new status replaces the old one, whose message would otherwise be lost.
        if event.kind == Kind::StatusUpdate {
            if let Some(earlier) = self.body.pointer_mut("/status/message").map(Value::take) {
                self.remember(earlier);
            }
            return self.set("status", event.body["status"].take());
        }

        let new = event.body["artifact"].take();
        let Some(all) = self.body["artifacts"].as_array_mut() else {
            return self.set("artifacts", json!([new]));
        };
        match all.iter_mut().rfind(|old| old["artifactId"] == new["artifactId"]) {
            Some(old) if event.body["append"] == true => append_parts(old, new),
            Some(old) => *old = new,
            None => all.push(new),
        }
    }

    /// Adds a message to the task's history. Pieces with one ID are one message.
    fn remember(&mut self, message: Value) {
        let Some(history) = self.body["history"].as_array_mut() else {
            return self.set("history", json!([message]));
        };
        match history.last_mut() {
            Some(last) if last["messageId"] == message["messageId"] => append_parts(last, message),
            _ => history.push(message),
        }
    }

    fn set(&mut self, key: &str, value: Value) {
        if !value.is_null() {
            self.body[key] = value;
        }
    }

    /// Returns the task state, such as `input_required`; messages and artifacts have none.
    pub fn state(&self) -> Option<String> {
        let state = self.body["status"]["state"].as_str()?;
        let state = state.trim_prefix("TASK_STATE_");
        Some(state.to_ascii_lowercase().replace('-', "_"))
    }

    /// Returns the ID with which the task can be polled or continued.
    pub fn task_id(&self) -> Option<&str> {
        let key = if self.kind == Kind::Task { "id" } else { "taskId" };
        self.body[key].as_str().filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()))
    }

    /// Returns the ID with which the conversation can be continued.
    pub fn context_id(&self) -> Option<&str> {
        self.body["contextId"].as_str().filter(|id| !id.is_empty())
    }

    /// Returns the text of the task's status message.
    pub fn status_text(&self) -> String {
        parts(&self.body["status"]["message"]["parts"])
    }

    /// Returns what the task's status says besides its [text](Self::text), such as a question.
    pub fn remark(&self) -> Option<String> {
        let is_new = |status: &String| ![STOCK_STATUS, "", &self.text()].contains(&status.as_str());
        Some(self.status_text()).filter(is_new)
    }

    /// Returns the text to display. That of a task is in its artifacts, or else in its status message,
    /// or else in what the agent has said since the user's last message.
    pub fn text(&self) -> String {
        match self.kind {
            Kind::Message => parts(&self.body["parts"]),
            Kind::ArtifactUpdate => parts(&self.body["artifact"]["parts"]),
            Kind::StatusUpdate => self.status_text(),
            Kind::Task => {
                let artifacts = self.body["artifacts"].as_array().into_iter().flatten();
                let texts: Vec<_> = artifacts.map(|a| parts(&a["parts"])).collect();
                let status = self.status_text();
                match texts.is_empty() {
                    false => texts.join("\n"),
                    true if status.is_empty() || status == STOCK_STATUS => {
                        Some(self.last_turn()).filter(|turn| !turn.is_empty()).unwrap_or(status)
                    }
                    true => status,
                }
            }
        }
    }

    fn last_turn(&self) -> String {
        let history = self.body["history"].as_array().map_or(&[][..], Vec::as_slice);
        let is_question = |it: &Value| matches!(it["role"].as_str(), Some("user" | "ROLE_USER"));
        let turn = history.rsplit(is_question).next().unwrap_or_default();
        let texts = turn.iter().map(|message| parts(&message["parts"]));
        texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n")
    }
}

fn append_parts(to: &mut Value, mut from: Value) {
    if let (Some(Value::Array(parts)), Some(Value::Array(more))) =
        (to.get_mut("parts"), from.get_mut("parts"))
    {
        parts.append(more);
    }
}

/// Returns whether a task in this state has ended or is waiting for the user.
pub fn is_settled(state: &str) -> bool {
    TaskState::named(state).is_some_and(|state| state != TaskState::Working)
}

/// Returns whether a task in this state has ended without success.
pub(super) fn is_failure(state: &str) -> bool {
    matches!(TaskState::named(state), Some(TaskState::Failed | TaskState::Cancelled))
}

/// Returns the text to display for a list of parts. An agent may append its answer token by token,
/// so adjacent texts are joined as they are. Any other part has a line of its own.
pub fn parts(list: &Value) -> String {
    let mut text = String::new();
    let mut was_text = true;
    for item in list.as_array().into_iter().flatten() {
        let Some(shown) = part(item) else { continue };
        let is_text = item["text"].is_string();
        if !(text.is_empty() || (was_text && is_text)) {
            text.push('\n');
        }
        text += &shown;
        was_text = is_text;
    }
    text
}

/// Returns the text to display for each part in a list.
pub fn part_texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(part).collect()
}

fn part(part: &Value) -> Option<String> {
    if let Some(text) = part["text"].as_str() {
        return Some(text.to_owned());
    }
    if let Some(data) = part.get("data") {
        return Some(data.to_string());
    }
    let (file, new) = (&part["file"], part);
    if let Some(url) = new["url"].as_str().or(file["uri"].as_str()) {
        return Some(url.to_owned());
    }
    let name = new["filename"].as_str().or(file["name"].as_str()).unwrap_or("file");
    let bytes = new["raw"].as_str().or(file["bytes"].as_str())?;
    Some(format!("[{name}: {} bytes, see --json]", bytes.len() / 4 * 3))
}

/// Converts a JSON-RPC error or a `google.rpc.Status`; both have `code` and `message`.
fn refused(error: &Value) -> ApiError {
    let message = error["message"].as_str().unwrap_or("no reason given");
    ApiError::new(Code::AgentFailed, "the agent rejected the request")
        .why(format!("{message} (code {})", error["code"]))
}

fn invalid(why: &str) -> ApiError {
    ApiError::new(Code::AgentFailed, "the agent's reply is not valid A2A").why(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(binding: Binding, value: &Value) -> Result<Reply, ApiError> {
        Reply::read(binding, value.to_string().as_bytes())
    }

    #[test]
    fn both_protocol_versions_parse_to_the_same_reply() {
        let new = json!({ "jsonrpc": "2.0", "id": 1, "result": { "task": { "id": "t", "contextId": "c",
            "status": { "state": "TASK_STATE_INPUT_REQUIRED" },
            "artifacts": [
                { "parts": [{ "text": "a" }, { "data": { "n": 1 } }] }, { "parts": [{ "url": "https://x/" }] }
            ] } } });
        let old = json!({ "jsonrpc": "2.0", "id": 1, "result": { "kind": "task", "id": "t", "contextId": "c",
            "status": { "state": "input-required" },
            "artifacts": [{ "parts": [{ "kind": "text", "text": "a" }, { "kind": "data", "data": { "n": 1 } }] },
                          { "parts": [{ "kind": "file", "file": { "uri": "https://x/" } }] }] } });
        for value in [new, old] {
            let reply = read(Binding::JsonRpc, &value).unwrap();
            assert_eq!(
                (reply.kind, reply.state().unwrap().as_str()),
                (Kind::Task, "input_required")
            );
            assert_eq!((reply.task_id(), reply.context_id()), (Some("t"), Some("c")));
            assert_eq!(reply.text(), "a\n{\"n\":1}\nhttps://x/");
        }
    }

    #[test]
    fn a_message_over_http_and_an_event_are_read() {
        let message = json!({ "message": { "messageId": "m", "parts": [{ "text": "hello" }] } });
        assert_eq!(read(Binding::HttpJson, &message).unwrap().text(), "hello");
        let cut = br#"{"message":{"parts":[{"text":"a\ud83d"}]}}"#;
        assert_eq!(Reply::read(Binding::HttpJson, cut).unwrap().text(), "a\u{fffd}");
        let update = json!({ "artifactUpdate": { "taskId": "t", "artifact": { "parts": [{ "text": "x" }] } } });
        let update = read(Binding::HttpJson, &update).unwrap();
        assert_eq!((update.kind, update.task_id()), (Kind::ArtifactUpdate, Some("t")));
    }

    #[test]
    fn a_stream_adds_up_to_the_task_with_its_text_as_it_was_written() {
        let chunk = |id: &str, part: Value, append: bool| {
            json!({ "artifactUpdate": { "taskId": "t", "contextId": "c", "append": append,
                "artifact": { "artifactId": id, "parts": [part] } } })
        };
        let events = [
            chunk("a", json!({ "text": "draft" }), false),
            chunk("a", json!({ "text": "Pay 1" }), false),
            chunk("b", json!({ "text": "receipt" }), true),
            chunk("a", json!({ "text": "250" }), true),
            chunk("a", json!({ "data": 7 }), true),
            json!({ "statusUpdate": { "taskId": "t", "status": { "state": "TASK_STATE_WORKING" } } }),
            json!({ "task": { "id": "t", "contextId": "c", "status": { "state": "completed" } } }),
        ];
        let mut whole = Reply::default();
        for event in &events {
            whole.apply(read(Binding::HttpJson, event).unwrap());
            assert_eq!((whole.task_id(), whole.context_id()), (Some("t"), Some("c")));
        }
        assert_eq!((whole.kind, whole.state().unwrap().as_str()), (Kind::Task, "completed"));
        assert_eq!(whole.text(), "Pay 1250\n7\nreceipt");
    }

    #[test]
    fn an_answer_without_artifacts_is_found_where_frameworks_put_it() {
        fn message(role: &str, id: &str, text: &str) -> Value {
            json!({ "role": role, "messageId": id, "parts": [{ "text": text }] })
        }
        let update = |state: &str, message: Value| {
            let status = json!({ "state": state, "message": message });
            json!({ "statusUpdate": { "taskId": "t", "status": status } })
        };
        let piece = |text: &str| json!({ "message": message("agent", "m", text) });
        let (working, done) = (update("working", Value::Null), update("completed", Value::Null));
        let answer = message("ROLE_AGENT", "m", "Pay 1250");
        let history =
            [message("agent", "a", "old"), message("ROLE_USER", "q", "?"), answer.clone()];
        let status =
            json!({ "state": "completed", "message": message("agent", "s", STOCK_STATUS) });
        for events in [
            // Microsoft Agent Framework, Agno 2 and LangGraph.
            vec![update("working", answer.clone()), done.clone()],
            vec![working, piece("Pay 1"), piece("250"), done],
            vec![json!({ "id": "t", "status": status, "history": history })],
            vec![update("working", message("agent", "p", "Wait")), update("completed", answer)],
        ] {
            let mut whole = Reply::default();
            for event in &events {
                whole.apply(read(Binding::HttpJson, event).unwrap());
            }
            assert_eq!((whole.text().as_str(), whole.remark()), ("Pay 1250", None), "{events:?}");
        }
    }

    #[test]
    fn a_question_beside_an_artifact_is_a_remark() {
        let status =
            json!({ "state": "input-required", "message": { "parts": [{ "text": "Where?" }] } });
        let task = json!({ "id": "t", "status": status, "artifacts": [{ "parts": [{ "text": "draft" }] }] });
        let reply = read(Binding::HttpJson, &task).unwrap();
        assert_eq!((reply.text().as_str(), reply.remark().as_deref()), ("draft", Some("Where?")));
    }

    #[test]
    fn error_responses_and_invalid_replies_report_their_cause() {
        let refused = json!({ "jsonrpc": "2.0", "id": 1, "error": { "code": -32_001, "message": "no such task" } });
        let error = read(Binding::JsonRpc, &refused).unwrap_err();
        assert_eq!(error.code, Code::AgentFailed);
        assert!(error.why.unwrap().contains("no such task (code -32001)"));
        for nonsense in
            [json!([]), json!({ "result": 7 }), json!("text"), json!({ "result": { "task": 1 } })]
        {
            assert!(read(Binding::JsonRpc, &nonsense).is_err(), "{nonsense}");
        }
    }
}
