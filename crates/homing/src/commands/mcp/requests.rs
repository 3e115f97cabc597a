//! Tracks the client's pending requests and batches, without doing any I/O.
//!
//! MCP 2025-03-26 requires support for batches, but most servers reject them. A batch is therefore
//! forwarded as single messages, and its responses are returned as one array (JSON-RPC 2.0 §6).

use std::collections::BTreeMap;

use homing_api::{ApiError, Code};
use serde_json::{Value, json};

use super::limits::IN_FLIGHT_MAX;
use super::wire::{CANCELLED, Frame, INVALID_REQUEST, LISTEN, Message, PARSE_ERROR};

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Keyed by the ID as JSON text, so that `1` and `"1"` differ.
    pending: BTreeMap<String, Pending>,
    /// The responses collected so far for each incomplete batch.
    batches: BTreeMap<u64, Vec<String>>,
    frames: u64,
    output: Vec<String>,
}

#[derive(Debug)]
struct Pending {
    id: Value,
    frame: u64,
    sent: bool,
    is_subscription: bool,
}

impl Requests {
    /// Registers a frame from the client and returns the messages to forward.
    pub(super) fn on_input(&mut self, frame: Frame) -> Vec<Message> {
        self.frames += 1;
        if frame.messages.is_empty() {
            self.output.push(match &frame.defect {
                Some(defect) => rejection(PARSE_ERROR, &defect.message).line,
                None => rejection(INVALID_REQUEST, "the batch is empty").line,
            });
        } else if frame.is_batch {
            self.batches.insert(self.frames, Vec::new());
        }
        let mut forward = Vec::new();
        for message in frame.messages {
            match (&frame.defect, message.request_id()) {
                _ if !message.value.is_object() => {
                    self.respond(self.frames, rejection(INVALID_REQUEST, "expected a JSON object"));
                }
                (Some(defect), Some(id)) => self.respond(self.frames, Message::failure(id, defect)),
                (Some(defect), None) => {
                    forward.extend(message.response_id().map(|id| Message::failure(id, defect)));
                }
                (None, Some(id)) if self.pending.len() >= IN_FLIGHT_MAX => {
                    let error = ApiError::new(Code::LimitReached, "too many requests at once");
                    self.respond(self.frames, Message::failure(id, &error));
                }
                (None, _) => {
                    self.track(&message);
                    forward.push(message);
                }
            }
        }
        forward
    }

    fn track(&mut self, message: &Message) {
        if let Some(id) = message.request_id() {
            let is_subscription = message.method() == Some(LISTEN);
            let pending =
                Pending { id: id.clone(), frame: self.frames, sent: false, is_subscription };
            self.pending.insert(id.to_string(), pending);
        } else if message.method() == Some(CANCELLED) {
            // A server does not have to respond to a cancelled request.
            self.pending.remove(&message.params()["requestId"].to_string());
        }
    }

    pub(super) fn on_sent(&mut self, id: &Value) {
        if let Some(pending) = self.pending.get_mut(&id.to_string()) {
            pending.sent = true;
        }
    }

    /// Queues a message from the server for the client.
    pub(super) fn on_output(&mut self, message: Message) {
        match message.response_id().and_then(|id| self.pending.remove(&id.to_string())) {
            Some(pending) => self.respond(pending.frame, message),
            None => self.output.push(message.line),
        }
    }

    /// Fails every request that may have reached the server, other than `except`.
    pub(super) fn fail_sent(&mut self, error: &ApiError, except: Option<&Value>) {
        let lost = self.pending.values().filter(|p| p.sent && Some(&p.id) != except);
        for failure in lost.map(|p| Message::failure(&p.id, error)).collect::<Vec<_>>() {
            self.on_output(failure);
        }
    }

    fn respond(&mut self, frame: u64, response: Message) {
        self.batches.get_mut(&frame).unwrap_or(&mut self.output).push(response.line);
    }

    /// Takes the lines that are ready for the client, including completed batches.
    pub(super) fn take_output(&mut self) -> Vec<String> {
        self.batches.retain(|frame, responses| {
            let incomplete = self.pending.values().any(|pending| pending.frame == *frame);
            if !incomplete && !responses.is_empty() {
                self.output.push(format!("[{}]", responses.join(",")));
            }
            incomplete
        });
        std::mem::take(&mut self.output)
    }

    pub(super) fn is_pending(&self, id: &Value) -> bool {
        self.pending.contains_key(&id.to_string())
    }

    /// Returns whether no response is due. Subscriptions do not count: they last as long as the client.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.values().all(|pending| pending.is_subscription)
    }

    /// Works like [`Self::is_idle`], but ignores the requests that have not been sent yet.
    pub(super) fn is_answered(&self) -> bool {
        self.pending.values().all(|pending| pending.is_subscription || !pending.sent)
    }
}

fn rejection(code: i64, message: &str) -> Message {
    Message::error_response(&Value::Null, &json!({ "code": code, "message": message }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(requests: &mut Requests, value: Value) -> usize {
        requests.on_input(Frame::parse(value.to_string().as_bytes())).len()
    }

    fn only_output(requests: &mut Requests) -> Value {
        serde_json::from_str(&requests.take_output().concat()).unwrap()
    }

    fn ping(id: usize) -> Value {
        json!({ "id": id, "method": "ping" })
    }

    fn cancel(id: usize) -> Value {
        json!({ "method": CANCELLED, "params": { "requestId": id } })
    }

    #[test]
    fn requests_are_limited_and_cancelling_one_frees_its_slot() {
        let mut requests = Requests::default();
        (0..IN_FLIGHT_MAX).for_each(|id| assert_eq!(input(&mut requests, ping(id)), 1));
        assert_eq!(input(&mut requests, ping(999)), 0);
        assert_eq!(only_output(&mut requests)["error"]["data"]["code"], "limit_reached");
        assert_eq!(input(&mut requests, cancel(3)), 1);
        assert_eq!(input(&mut requests, ping(999)), 1);
    }

    #[test]
    fn a_batch_completes_when_each_request_is_answered_or_cancelled() {
        let mut requests = Requests::default();
        assert_eq!(input(&mut requests, json!([ping(1), 7, ping(2), { "method": "note" }])), 3);
        requests.on_output(Message::new(json!({ "id": 2, "result": {} })));
        assert!(requests.take_output().is_empty());
        input(&mut requests, json!([cancel(1)]));
        let batch = only_output(&mut requests);
        assert_eq!(batch[0]["error"]["code"], INVALID_REQUEST);
        assert_eq!((&batch[1]["id"], batch.get(2)), (&json!(2), None));
        for (line, code) in [("[]", INVALID_REQUEST), ("hello", PARSE_ERROR)] {
            requests.on_input(Frame::parse(line.as_bytes()));
            assert_eq!(only_output(&mut requests)["error"]["code"], code);
        }
    }

    #[test]
    fn a_lost_connection_fails_neither_the_handshake_nor_unsent_requests() {
        let mut requests = Requests::default();
        (0..3).for_each(|id| assert_eq!(input(&mut requests, ping(id)), 1));
        (0..2).for_each(|id| requests.on_sent(&json!(id)));
        requests.fail_sent(&ApiError::new(Code::StreamBroken, "gone"), Some(&json!(0)));
        assert_eq!(only_output(&mut requests)["id"], 1);
        assert!(requests.is_pending(&json!(0)) && requests.is_pending(&json!(2)));
    }
}
