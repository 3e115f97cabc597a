//! Encodes calls as an `ExportTraceServiceRequest` in OTLP's JSON.
//!
//! Unlike the usual mapping of Protobuf to JSON, IDs are in hex and enums are numbers. 64-bit
//! integers are strings. Attributes follow the semantic conventions for HTTP and MCP; the rest
//! begin with `homing.`.

use homing_api::calls::{Call, CallKind, CallOutcome, CallRoute, Direction};
use homing_mcp::methods::Method;
use homing_types::{Name, NodeId};
use serde_json::{Value, json};

use crate::VERSION;

const SPAN_KIND_SERVER: u8 = 2;
const SPAN_KIND_CLIENT: u8 = 3;
const STATUS_CODE_ERROR: u8 = 2;
const HTTP_PORT: u64 = 80;
/// The methods that the conventions know. A caller can invent others.
const HTTP_METHODS: [&str; 9] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

/// Describes this agent as the source of spans.
pub(crate) fn resource(node_id: NodeId, name: Option<&Name>) -> Value {
    let id = node_id.to_string();
    let attributes = strings(&[
        ("service.name", Some(name.map_or("homing", Name::as_str))),
        ("service.instance.id", Some(&id)),
        ("service.version", Some(VERSION)),
    ]);
    json!({ "attributes": attributes })
}

/// Returns the body of a request with one span for each call.
pub(crate) fn request(resource: &Value, calls: &[Call]) -> String {
    let spans: Vec<_> = calls.iter().map(span).collect();
    let scope = json!({ "scope": { "name": "homing", "version": VERSION }, "spans": spans });
    json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [scope] }] }).to_string()
}

fn span(call: &Call) -> Value {
    let start = call.at.0.0.saturating_mul(1_000_000);
    let end = start.saturating_add((call.duration_ms * 1e6) as u64);
    let kind = if call.direction == Direction::In { SPAN_KIND_SERVER } else { SPAN_KIND_CLIENT };
    let error = error_type(call);
    let mut span = json!({
        "traceId": call.trace_id,
        "spanId": call.span_id,
        "parentSpanId": call.parent_span_id.as_deref().unwrap_or_default(),
        "name": name(call),
        "kind": kind,
        "startTimeUnixNano": start.to_string(),
        "endTimeUnixNano": end.to_string(),
        "attributes": attributes(call, error.as_deref()),
    });
    if error.is_some() {
        span["status"] = json!({ "code": STATUS_CODE_ERROR });
    }
    span
}

/// Names a span without its path or task, because those have unbounded values.
fn name(call: &Call) -> String {
    let (method, service) = (call.method.as_deref(), &call.service);
    match call.kind {
        CallKind::Http => format!("{} {service}", known_method(call).unwrap_or("HTTP")),
        CallKind::Tool => {
            let method = method.filter(|name| Method::named(name).is_some()).unwrap_or("MCP");
            let target = call.tool.as_ref().or(call.prompt.as_ref());
            target.map_or_else(|| method.to_owned(), |target| format!("{method} {target}"))
        }
        CallKind::Task => format!("{} {service}", method.unwrap_or("task")),
        CallKind::Stream | CallKind::Message => format!("{} {service}", call.kind.label()),
    }
}

fn known_method(call: &Call) -> Option<&str> {
    call.method.as_deref().filter(|method| HTTP_METHODS.contains(method))
}

/// Returns the class of a call's error. A 4xx status is an error only for the client.
fn error_type(call: &Call) -> Option<String> {
    let status = call.status.filter(|status| *status >= 400).map(|status| status.to_string());
    if call.outcome == CallOutcome::Ok {
        return status.filter(|_| call.direction == Direction::Out);
    }
    let code = call.rpc_code.map(|code| code.to_string());
    code.or_else(|| call.error.clone()).or(status).or_else(|| Some(call.outcome.label().to_owned()))
}

/// Returns the name under which the gateway reaches the service of an outgoing call.
fn host(call: &Call) -> Option<String> {
    let peer = call.peer.filter(|_| call.direction == Direction::Out)?;
    let name = call.peer_name.clone().unwrap_or_else(|| format!("{peer}.id"));
    Some(format!("{}.{name}.agent.internal", call.service))
}

fn attributes(call: &Call, error: Option<&str>) -> Vec<Value> {
    let method_of = |kind| call.method.as_deref().filter(|_| call.kind == kind);
    let (http_method, known) = (method_of(CallKind::Http), known_method(call));
    let peer = call.peer.map(|peer| peer.to_string());
    let host = host(call);
    let url =
        host.as_ref().zip(call.path.as_ref()).map(|(host, path)| format!("http://{host}{path}"));
    let rpc_code = call.rpc_code.map(|code| code.to_string());

    let mut attributes = strings(&[
        ("http.request.method", http_method.map(|_| known.unwrap_or("_OTHER"))),
        ("http.request.method_original", http_method.filter(|_| known.is_none())),
        ("url.path", call.path.as_deref()),
        ("url.scheme", call.path.as_ref().map(|_| "http")),
        ("url.full", url.as_deref()),
        ("server.address", host.as_deref()),
        ("jsonrpc.request.id", call.request_id.as_deref()),
        ("rpc.response.status_code", rpc_code.as_deref()),
        ("mcp.resource.uri", call.resource.as_deref()),
        ("gen_ai.prompt.name", call.prompt.as_deref()),
        ("mcp.method.name", method_of(CallKind::Tool)),
        ("gen_ai.operation.name", call.tool.as_ref().map(|_| "execute_tool")),
        ("gen_ai.tool.name", call.tool.as_deref()),
        ("service.peer.name", call.peer_name.as_deref()),
        ("error.type", error),
        ("homing.peer.id", peer.as_deref()),
        ("homing.service", Some(&call.service)),
        ("homing.kind", Some(call.kind.label())),
        ("homing.outcome", Some(call.outcome.label())),
        ("homing.content", call.content.as_deref()),
        ("homing.rule", call.rule.as_deref()),
        ("homing.route", call.route.map(CallRoute::label)),
        ("homing.task.id", call.task.as_deref()),
    ]);

    let numbers = [
        ("http.response.status_code", call.status.map(u64::from)),
        ("server.port", host.map(|_| HTTP_PORT)),
        ("homing.received_bytes", Some(call.received_bytes)),
        ("homing.sent_bytes", Some(call.sent_bytes)),
    ];
    attributes.extend(numbers.into_iter().filter_map(|(key, number)| {
        Some(json!({ "key": key, "value": { "intValue": number?.to_string() } }))
    }));

    attributes
}

fn strings(pairs: &[(&str, Option<&str>)]) -> Vec<Value> {
    let present = pairs.iter().filter_map(|(key, text)| Some((key, (*text)?)));
    present.map(|(key, text)| json!({ "key": key, "value": { "stringValue": text } })).collect()
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_types::Wall;

    use super::*;

    fn attribute<'s>(span: &'s Value, key: &str) -> &'s Value {
        let mut all = span["attributes"].as_array().unwrap().iter();
        all.find(|pair| pair["key"] == key).map_or(&Value::Null, |pair| &pair["value"])
    }

    #[test]
    fn a_refused_tool_call_is_an_error_with_its_rule() {
        let mut call = Call::new(Stamp(Wall(2)), Direction::In, CallKind::Tool, "mcp");
        (call.tool, call.rule) = (Some("delete".into()), Some("research rule 3".into()));
        (call.outcome, call.error) = (CallOutcome::Denied, Some("policy_denied".into()));
        call.method = Some("tools/call".into());
        call.duration_ms = 1.5;
        let span = span(&call);
        assert_eq!(span["name"], "tools/call delete");
        assert_eq!(span["startTimeUnixNano"], "2000000");
        assert_eq!(span["endTimeUnixNano"], "3500000");
        assert_eq!(span["status"]["code"], 2);
        assert_eq!(attribute(&span, "error.type")["stringValue"], "policy_denied");
        assert_eq!(attribute(&span, "homing.rule")["stringValue"], "research rule 3");
        assert!(attribute(&span, "http.request.method").is_null());
    }

    #[test]
    fn a_failed_read_has_what_the_conventions_require_of_a_client() {
        let mut call = Call::new(Stamp(Wall(0)), Direction::Out, CallKind::Tool, "mcp");
        call.peer = Some(NodeId([1; 32]));
        call.peer_name = Some("worker".into());
        call.method = Some("resources/read".into());
        call.path = Some("/".into());
        call.resource = Some("notes://payroll".into());
        call.request_id = Some("7".into());
        call.outcome = CallOutcome::Failed;
        call.rpc_code = Some(-32_602);
        let span = span(&call);
        assert_eq!(span["name"], "resources/read");
        for (key, text) in [
            ("url.scheme", "http"),
            ("url.full", "http://mcp.worker.agent.internal/"),
            ("server.address", "mcp.worker.agent.internal"),
            ("mcp.resource.uri", "notes://payroll"),
            ("jsonrpc.request.id", "7"),
            ("rpc.response.status_code", "-32602"),
            ("error.type", "-32602"),
        ] {
            assert_eq!(attribute(&span, key)["stringValue"], text);
        }
        assert_eq!(attribute(&span, "server.port")["intValue"], "80");
        assert!(attribute(&span, "gen_ai.operation.name").is_null());
    }

    #[test]
    fn not_found_is_an_error_only_for_the_client() {
        for (direction, kind, is_error) in [(Direction::In, 2, false), (Direction::Out, 3, true)] {
            let mut call = Call::new(Stamp(Wall(0)), direction, CallKind::Http, "web");
            (call.method, call.status) = (Some("BREW".into()), Some(404));
            let span = span(&call);
            assert_eq!(span["name"], "HTTP web");
            assert_eq!(span["kind"], kind);
            assert_eq!(span.get("status").is_some(), is_error);
            assert_eq!(attribute(&span, "http.request.method")["stringValue"], "_OTHER");
            assert_eq!(attribute(&span, "http.response.status_code")["intValue"], "404");
        }
    }
}
