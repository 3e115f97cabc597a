//! Tracks the client's pending requests and batches, without doing any I/O.
//!
//! MCP 2025-03-26 requires support for batches, but most servers reject them. A batch is therefore
//! forwarded as single messages, and its responses are returned as one array (JSON-RPC 2.0 §6).

use std::collections::BTreeMap;

use homing_api::{ApiError, Code};
use homing_mcp::message::{Frame, Message, NO_ID};
use homing_mcp::wire::{INVALID_REQUEST, PARSE_ERROR};
use serde_json::json;

use super::limits::IN_FLIGHT_MAX;

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The number of the frame in which each request came, by its ID.
    pending: BTreeMap<String, u64>,
    /// The responses collected so far for each incomplete batch.
    batches: BTreeMap<u64, Vec<String>>,
    frames: u64,
    output: Vec<String>,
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
                (None, _) if !message.is_object() => {
                    self.respond(self.frames, rejection(INVALID_REQUEST, "expected a JSON object"));
                }
                (Some(defect), Some(id)) => self.respond(self.frames, Message::failure(id, defect)),
                (Some(defect), None) => {
                    // A response that cannot be passed on becomes an error, so that the server does
                    // not wait for it.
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
            self.pending.insert(id.to_owned(), self.frames);
        } else if let Some(id) = &message.seen.cancels {
            // A server does not have to respond to a cancelled request.
            self.pending.remove(id);
        }
    }

    /// Queues a message from the server for the client.
    pub(super) fn on_output(&mut self, message: Message) {
        match message.response_id().and_then(|id| self.pending.remove(id)) {
            Some(frame) => self.respond(frame, message),
            None => self.output.push(message.line),
        }
    }

    fn respond(&mut self, frame: u64, response: Message) {
        self.batches.get_mut(&frame).unwrap_or(&mut self.output).push(response.line);
    }

    /// Takes the lines that are ready for the client, including completed batches.
    pub(super) fn take_output(&mut self) -> Vec<String> {
        self.batches.retain(|frame, responses| {
            let incomplete = self.pending.values().any(|pending| pending == frame);
            if !incomplete && !responses.is_empty() {
                self.output.push(format!("[{}]", responses.join(",")));
            }
            incomplete
        });
        std::mem::take(&mut self.output)
    }
}

fn rejection(code: i64, message: &str) -> Message {
    Message::error_response(NO_ID, &json!({ "code": code, "message": message }))
}

#[cfg(test)]
mod tests {
    use homing_mcp::wire::CANCELLED;
    use serde_json::Value;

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
        requests.on_output(Message::new(&json!({ "id": 2, "result": {} })));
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
}
