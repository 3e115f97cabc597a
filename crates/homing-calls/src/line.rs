//! Writes a call as its line of JSON, exactly as `serde_json` would.
//!
//! The derived serialiser escapes every key and formats the time and the node ID again for each call.
//! That alone took 3 % of the daemons' time under a load of small requests.

use std::io;

use homing_api::Stamp;
use homing_api::calls::Call;
use homing_base::NodeId;
use serde::Serialize;

/// Remembers the texts that consecutive calls tend to share.
#[derive(Default)]
pub(crate) struct Lines {
    at: Option<(Stamp, String)>,
    peer: Option<(NodeId, String)>,
}

impl Lines {
    /// Appends the call's line, with its line break.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>, call: &Call) -> io::Result<()> {
        value(out, "{\"id\":", &call.id)?;
        plain(out, ",\"schema\":\"homing.call/v1\",\"at\":\"", cached(&mut self.at, call.at));
        plain(out, ",\"direction\":\"", call.direction.label());
        plain(out, ",\"kind\":\"", call.kind.label());
        if let Some(peer) = call.peer {
            plain(out, ",\"peer\":\"", cached(&mut self.peer, peer));
        }
        text(out, ",\"peer_name\":", call.peer_name.as_ref())?;
        if !call.peer_tags.is_empty() {
            value(out, ",\"peer_tags\":", &call.peer_tags)?;
        }
        text(out, ",\"service\":", Some(&call.service))?;
        text(out, ",\"method\":", call.method.as_ref())?;
        text(out, ",\"path\":", call.path.as_ref())?;
        text(out, ",\"tool\":", call.tool.as_ref())?;
        text(out, ",\"prompt\":", call.prompt.as_ref())?;
        text(out, ",\"resource\":", call.resource.as_ref())?;
        text(out, ",\"request_id\":", call.request_id.as_ref())?;
        text(out, ",\"task\":", call.task.as_ref())?;
        if let Some(status) = &call.status {
            value(out, ",\"status\":", status)?;
        }
        plain(out, ",\"outcome\":\"", call.outcome.label());
        text(out, ",\"error\":", call.error.as_ref())?;
        if let Some(code) = &call.rpc_code {
            value(out, ",\"rpc_code\":", code)?;
        }
        text(out, ",\"rule\":", call.rule.as_ref())?;
        value(out, ",\"received_bytes\":", &call.received_bytes)?;
        value(out, ",\"sent_bytes\":", &call.sent_bytes)?;
        value(out, ",\"duration_ms\":", &call.duration_ms)?;
        if let Some(route) = call.route {
            plain(out, ",\"route\":\"", route.label());
        }
        text(out, ",\"trace_id\":", call.trace_id.as_ref())?;
        text(out, ",\"span_id\":", call.span_id.as_ref())?;
        text(out, ",\"parent_span_id\":", call.parent_span_id.as_ref())?;
        out.extend_from_slice(b"}\n");
        Ok(())
    }
}

fn cached<T: PartialEq + ToString>(cache: &mut Option<(T, String)>, value: T) -> &str {
    cache.take_if(|(known, _)| *known != value);
    let (_, text) = cache.get_or_insert_with(|| {
        let text = value.to_string();
        (value, text)
    });
    text
}

/// Completes a string that `start` has opened, with a text that needs no escapes.
fn plain(out: &mut Vec<u8>, start: &str, text: &str) {
    out.extend_from_slice(start.as_bytes());
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn text(out: &mut Vec<u8>, start: &str, text: Option<&String>) -> io::Result<()> {
    text.map_or(Ok(()), |text| value(out, start, text))
}

fn value(out: &mut Vec<u8>, start: &str, value: &impl Serialize) -> io::Result<()> {
    out.extend_from_slice(start.as_bytes());
    Ok(serde_json::to_writer(out, value)?)
}

#[cfg(test)]
mod tests {
    use homing_api::calls::{CallKind, CallOutcome, CallRoute, Direction};
    use homing_base::Wall;

    use super::*;

    #[test]
    fn a_line_is_what_the_derived_serialiser_writes() {
        let bare =
            Call::new(Stamp(Wall(1_800_000_000_000)), Direction::In, CallKind::Stream, "web");
        let mut full =
            Call::new(Stamp(Wall(1_800_000_000_001)), Direction::Out, CallKind::Tool, "");
        let odd = |name: &str| Some(format!("{name} \"\\\n\u{1}é"));
        (full.id, full.peer, full.peer_tags) = (7, Some(NodeId([1; 32])), vec!["a".into(); 2]);
        (full.peer_name, full.method, full.path) = (odd("name"), odd("method"), odd("path"));
        (full.tool, full.task, full.error) = (odd("tool"), odd("task"), odd("error"));
        (full.rule, full.trace_id, full.span_id) = (odd("rule"), odd("trace"), odd("span"));
        (full.parent_span_id, full.route) = (odd("parent"), Some(CallRoute::Relayed));
        (full.status, full.outcome, full.duration_ms) = (Some(429), CallOutcome::Limited, 0.25);
        (full.received_bytes, full.sent_bytes) = (1, u64::MAX);
        full.prompt = odd("prompt");
        full.resource = odd("resource");
        full.request_id = odd("request");
        full.rpc_code = Some(-32_602);
        let mut other_peer = full.clone();
        other_peer.peer = Some(NodeId([2; 32]));
        let mut lines = Lines::default();
        for call in [&bare, &full, &full, &other_peer, &bare] {
            let mut line = Vec::new();
            lines.write(&mut line, call).unwrap();
            assert_eq!(
                String::from_utf8(line).unwrap(),
                serde_json::to_string(call).unwrap() + "\n"
            );
        }
    }
}
