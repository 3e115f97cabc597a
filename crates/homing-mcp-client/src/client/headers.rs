//! The `Mcp-Param-*` headers of a stateless call, which mirror arguments marked `x-mcp-header`.
//!
//! See "Request Metadata" in the Streamable HTTP transport of MCP 2026-07-28.

use std::collections::BTreeMap;

use homing_mcp::headers::field_value;
use homing_mcp::message::Message;
use hyper::header::{HeaderName, HeaderValue};
use serde_json::Value;

/// The maximum number of tools whose annotations are cached.
const TOOLS_MAX: usize = 4_096;
/// JSON Schema keywords that hold a schema or a list of schemas.
const SUBSCHEMAS: &str = "items prefixItems additionalItems unevaluatedItems contains \
    additionalProperties unevaluatedProperties propertyNames contentSchema \
    oneOf anyOf allOf not if then else";
/// Keywords that hold a map of schemas.
const SCHEMA_MAPS: [&str; 5] =
    ["properties", "patternProperties", "dependentSchemas", "$defs", "definitions"];

/// A header and the path of the argument that it mirrors.
type Annotation = (HeaderName, Vec<String>);

/// The arguments that each tool mirrors into headers, learned from `tools/list`.
#[derive(Debug, Default)]
pub struct ToolHeaders(BTreeMap<String, Vec<Annotation>>);

impl ToolHeaders {
    /// Records the annotations in a `tools/list` response and removes tools with invalid ones.
    /// `on_skip` gets the name of each, and the reason.
    pub(super) fn learn(
        &mut self,
        response: Message,
        mut on_skip: impl FnMut(&str, &str),
    ) -> Message {
        let mut value = response.to_value();
        let Some(Value::Array(tools)) = value.pointer_mut("/result/tools") else {
            return response;
        };
        let count = tools.len();
        tools.retain(|tool| {
            let (name, mut found) = (tool["name"].as_str().unwrap_or_default(), Vec::new());
            self.0.remove(name);
            if let Err(why) = collect(&tool["inputSchema"], Some(&[]), &mut found) {
                on_skip(name, why);
                return false;
            }
            if !found.is_empty() && self.0.len() < TOOLS_MAX {
                self.0.insert(name.to_owned(), found);
            }
            true
        });
        if tools.len() == count { response } else { Message::new(&value) }
    }

    fn of_call(&self, call: &Message) -> Vec<(HeaderName, HeaderValue)> {
        // Only the arguments of a tool with annotations are worth parsing.
        let Some(annotations) = call.seen.tool.as_ref().and_then(|name| self.0.get(name)) else {
            return Vec::new();
        };
        let params = &call.to_value()["params"];
        let value = |(header, path): &Annotation| {
            let at = path.iter().try_fold(&params["arguments"], |value, key| value.get(key))?;
            Some((header.clone(), field_value(&text_of(at)?)))
        };
        annotations.iter().filter_map(value).collect()
    }
}

/// Collects and validates annotations. `path` is `None` below any keyword other than `properties`.
///
/// The JSON parser's nesting limit bounds the recursion.
fn collect(
    schema: &Value,
    path: Option<&[String]>,
    found: &mut Vec<Annotation>,
) -> Result<(), &'static str> {
    if let Some(name) = schema.get("x-mcp-header") {
        let path = path.filter(|path| !path.is_empty()).ok_or("is not on a plain property")?;
        let name = name.as_str().filter(|name| !name.is_empty());
        let header = name.and_then(|name| format!("mcp-param-{name}").parse::<HeaderName>().ok());
        let header = header.ok_or("is not a valid header name")?;
        let mut types = one_or_many(&schema["type"]).iter().filter(|kind| *kind != "null");
        if !types.all(|kind| matches!(kind.as_str(), Some("string" | "integer" | "boolean"))) {
            return Err("requires a string, integer or boolean");
        }
        if found.iter().any(|(other, _)| *other == header) {
            return Err("uses the same name twice");
        }
        found.push((header, path.to_vec()));
    }
    for keyword in SCHEMA_MAPS {
        for (name, inner) in schema[keyword].as_object().into_iter().flatten() {
            let path = path.filter(|_| keyword == "properties");
            let path = path.map(|path| [path, std::slice::from_ref(name)].concat());
            collect(inner, path.as_deref(), found)?;
        }
    }
    let nested = SUBSCHEMAS.split(' ').filter_map(|keyword| schema.get(keyword));
    nested.flat_map(one_or_many).try_for_each(|inner| collect(inner, None, found))
}

fn one_or_many(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the headers that a stateless message needs.
pub(super) fn of_stateless(
    message: &Message,
    tools: &ToolHeaders,
) -> Vec<(HeaderName, HeaderValue)> {
    let mirrored = message.mirrored().map(|(name, text)| (name, field_value(&text)));
    mirrored.chain(tools.of_call(message)).collect()
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn text(headers: &[(HeaderName, HeaderValue)]) -> Vec<(&str, &str)> {
        headers.iter().map(|(n, v)| (n.as_str(), v.to_str().unwrap())).collect()
    }

    #[test]
    fn a_stateless_call_repeats_method_name_and_annotated_arguments() {
        let mut tools = ToolHeaders::default();
        tools.learn(
            Message::new(
                &json!({ "result": { "tools": [{ "name": "run", "inputSchema": { "properties": {
            "region": { "type": "string", "x-mcp-header": "Region" },
            "deep": { "properties": { "n": { "type": "integer", "x-mcp-header": "N" } } },
            "plain": { "type": "string" } } } }] } }),
            ),
            |_, _| {},
        );
        let call =
            Message::new(&json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {
            "name": "run", "arguments": { "region": "süd", "deep": { "n": 7 }, "plain": "x" },
            "_meta": { "io.modelcontextprotocol/protocolVersion": "2026-07-28" } } }));
        let headers = of_stateless(&call, &tools);
        assert_eq!(
            text(&headers),
            [
                ("mcp-protocol-version", "2026-07-28"),
                ("mcp-method", "tools/call"),
                ("mcp-name", "run"),
                ("mcp-param-region", "=?base64?c8O8ZA==?="),
                ("mcp-param-n", "7"),
            ]
        );
    }

    #[test]
    fn tools_with_invalid_annotations_are_removed_from_the_list() {
        let header = |name: &str, kind: &str| json!({ "type": kind, "x-mcp-header": name });
        let schemas = [
            json!({ "a": header("A", "string"), "x-mcp-header": { "default": header("", "") } }),
            json!({ "a": header("", "string") }),
            json!({ "a": header("A B", "string") }),
            json!({ "a": header("A", "number") }),
            json!({ "a": header("A", "string"), "b": header("a", "string") }),
            json!({ "a": { "items": header("A", "string") } }),
            json!({ "a": { "anyOf": [{ "properties": { "b": header("B", "string") } }] } }),
        ];
        let tools = schemas.map(|s| json!({ "name": "t", "inputSchema": { "properties": s } }));
        let list = ToolHeaders::default()
            .learn(Message::new(&json!({ "result": { "tools": tools } })), |_, _| {});
        assert_eq!(list.line, json!({ "result": { "tools": [tools[0]] } }).to_string());
    }
}
