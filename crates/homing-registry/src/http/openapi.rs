//! Generates the OpenAPI 3.1 document from the operation table and the type schemas.
//!
//! Only the unit tests derive schemas from the types, and they keep `spec/openapi/registry.json`
//! current. Other builds take the schemas from that file, which keeps utoipa out of the binary.

use axum::body::Bytes;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use serde_json::{Map, Value, json};

use super::App;
use super::operations::{Answer, Operation, Param};
use super::problem::{Outcome, PROBLEM_JSON, Problem};
use super::request::{NoParams, Params};

const COMMITTED: &str = include_str!("../../../../spec/openapi/registry.json");

/// Named schemas.
pub(super) struct Components(Map<String, Value>);

/// A function that returns the schema of a body.
pub(super) type SchemaOf = fn(&mut Components) -> Value;

/// Returns a reference to the committed schema of `T`.
#[cfg(not(test))]
pub(super) fn of<T>(_: &mut Components) -> Value {
    reference(std::any::type_name::<T>().rsplit("::").next().unwrap_or_default())
}

/// Derives the schema of `T` with its dependencies and returns a reference to it.
#[cfg(test)]
pub(super) fn of<T: utoipa::ToSchema>(components: &mut Components) -> Value {
    let mut named = vec![(T::name().into(), T::schema())];
    T::schemas(&mut named);
    for (name, schema) in named {
        let mut value = serde_json::to_value(schema).expect("schemas serialise");
        // utoipa emits `default: null` for optional fields, which is invalid for non-null types.
        let properties = value.get_mut("properties").and_then(Value::as_object_mut);
        for field in
            properties.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut)
        {
            field.retain(|key, value| key != "default" || !value.is_null());
        }
        components.0.insert(name, value);
    }
    reference(&T::name())
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Returns the schema for plain text.
pub(super) fn text(_: &mut Components) -> Value {
    json!({"type": "string"})
}

/// Returns the schema for binary data (OpenAPI 3.1 §4.8.14.3).
pub(super) fn bytes(_: &mut Components) -> Value {
    json!({"type": "string", "format": "binary"})
}

/// Returns the schema for an object that another specification defines.
pub(super) fn object(_: &mut Components) -> Value {
    json!({"type": "object"})
}

const ABOUT: &str = "A directory of signed agent records. Changes are authorised only by a \
    record's signature and sequence. Responses include the signed record so that clients can \
    verify it. Unknown parameters and fields are rejected.";

pub(super) fn document(operations: &[Operation], public_url: &str) -> Bytes {
    let mut committed: Value = serde_json::from_str(COMMITTED).expect("the file is JSON");
    let schemas = committed["components"]["schemas"].as_object_mut().map(std::mem::take);
    render(operations, public_url, Components(schemas.unwrap_or_default()))
}

fn render(operations: &[Operation], public_url: &str, mut components: Components) -> Bytes {
    let problem = of::<Problem>(&mut components);
    let mut paths: Map<String, Value> = Map::new();
    for operation in operations {
        let item = paths.entry(operation.path).or_insert_with(|| json!({}));
        let described = describe(operation, &problem, &mut components);
        if let Some(item) = item.as_object_mut() {
            item.insert(operation.method.as_str().to_lowercase(), described);
        }
    }

    let mut schemas: Vec<_> = components.0.into_iter().collect();
    schemas.sort_by(|a, b| a.0.cmp(&b.0));

    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Homing registry",
            "description": ABOUT,
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": public_url}],
        "paths": paths,
        "components": {"schemas": Map::from_iter(schemas)},
    });

    let mut text = serde_json::to_vec_pretty(&document).expect("plain values serialise");
    text.push(b'\n');
    text.into()
}

fn describe(operation: &Operation, problem: &Value, components: &mut Components) -> Value {
    let mut out = Map::new();
    out.insert("operationId".into(), operation.id.into());
    out.insert("tags".into(), json!([operation.tag]));
    out.insert("summary".into(), operation.summary.into());
    if !operation.detail.is_empty() {
        out.insert("description".into(), operation.detail.into());
    }
    if !operation.params.is_empty() {
        out.insert("parameters".into(), operation.params.iter().map(parameter).collect());
    }

    if !operation.body.is_empty() {
        let content = operation.body.iter();
        let content = content.map(|(m, s)| ((*m).to_owned(), json!({"schema": s(components)})));
        let content: Map<String, Value> = content.collect();
        // openapi-python-client 0.29 generates broken code for a required body that is JSON or binary.
        let body = match content.len() > 1 && content.contains_key("application/json") {
            true => json!({"description": "Required, in one of these formats", "content": content}),
            false => json!({"required": true, "content": content}),
        };
        out.insert("requestBody".into(), body);
    }

    let mut responses: Vec<(u16, Value)> =
        operation.answers.iter().map(|a| (a.status, answer(a, components))).collect();
    responses.extend(operation.problems().into_iter().map(|status| {
        let content = json!({PROBLEM_JSON: {"schema": problem}});
        (status, json!({"description": reason(status), "content": content}))
    }));
    responses.sort_by_key(|(status, _)| *status);
    let responses = responses.into_iter().map(|(status, v)| (status.to_string(), v));
    out.insert("responses".into(), responses.collect::<Map<_, _>>().into());
    out.into()
}

fn parameter(param: &Param) -> Value {
    json!({
        "name": param.name,
        "in": param.place,
        "required": param.place == "path",
        "description": param.about,
        "schema": serde_json::from_str::<Value>(param.schema).expect("the table has JSON"),
    })
}

fn answer(answer: &Answer, components: &mut Components) -> Value {
    let content = answer.content.iter();
    let content = content.map(|(m, s)| ((*m).to_owned(), json!({"schema": s(components)})));
    let content: Map<String, Value> = content.collect();
    let mut out = Map::new();
    out.insert("description".into(), answer.about.into());
    if !answer.headers.is_empty() {
        let headers = answer.headers.iter().map(|(name, about)| {
            let header = json!({"description": about, "schema": {"type": "string"}});
            ((*name).to_owned(), header)
        });
        out.insert("headers".into(), headers.collect::<Map<_, _>>().into());
    }
    if !content.is_empty() {
        out.insert("content".into(), content.into());
    }
    out.into()
}

/// Describes an error status.
fn reason(status: u16) -> &'static str {
    match status {
        400 => "The request is invalid",
        404 => "Not found or expired",
        406 => "None of the accepted media types is offered",
        408 => "The body did not arrive in time",
        409 => "A newer version exists, or the name is ambiguous",
        410 => "The agent has withdrawn its record",
        413 => "The body is too large",
        415 => "Unsupported media type",
        421 => "The registry does not serve the requested host",
        422 => "A signature does not verify, or a signed object has expired",
        429 => "Too many requests or agents; see Retry-After",
        500 => "The registry failed",
        502 => "An upstream agent or server is not responding",
        503 => "The registry is busy; see Retry-After",
        504 => "The request timed out",
        507 => "The registry's disk is full",
        _ => "Refused",
    }
}

/// Handles `GET /openapi.json`.
pub(super) async fn read(State(app): State<App>, _: Params<NoParams>) -> Outcome {
    let fields = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-cache")];
    Ok((fields, app.openapi().clone()).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::operations::operations;

    #[test]
    fn the_committed_document_matches_the_types() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../spec/openapi/registry.json");
        let derived = render(&operations(), "/", Components(Map::new()));
        if std::env::var_os("HOMING_BLESS").is_some() {
            return std::fs::write(path, derived).unwrap();
        }
        assert!(derived == COMMITTED, "{path} is out of date; run: cargo xtask generate");
    }
}
