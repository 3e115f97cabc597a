//! Derives the OpenAPI document from the operations and their types, and compares it with
//! `spec/openapi/local.json`.
//!
//! The daemon serves that file, so this module and the schema derives exist only in tests.

mod claims;
mod parameters;
mod schemas;
mod signatures;

use serde_json::{Value, json};

use crate::operations::{self, Kind};
use crate::{
    API_MAJOR, ApiError, Code, HEADER_PEER, HEADER_PEER_ADDRESS, HEADER_PEER_NAME, HEADER_PROTOCOL,
    HEADER_STREAM, OPERATIONS, Operation,
};
pub(crate) use claims::Claims;
pub(crate) use schemas::Schemas;
pub(crate) use signatures::{Signature, signature};

const DESCRIPTION: &str = "The API of a Homing daemon: HTTP/1.1 on the Unix socket \
    `$HOMING_HOME/homing.sock`, for the daemon's user and root. Clients must accept unknown \
    properties, enum values, error codes and events. `spec/22-local-api.md` describes event \
    streams and upgrades.";

fn document() -> Value {
    let (mut paths, mut schemas) = (json!({}), Schemas::new());
    for (operation, signature) in OPERATIONS.iter().zip(operations::signatures()) {
        let Operation { method, path, .. } = *operation;
        paths[path][method.to_lowercase()] = describe(operation, &signature, &mut schemas);
    }
    let error = json!({
        "description": "The operation failed. `x-error-codes` lists the status of each code.",
        "content": {"application/json": {"schema": schemas.response::<ApiError>()}},
    });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Homing local API",
            "version": API_MAJOR.to_string(),
            "description": DESCRIPTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "http://homing", "description": "The host name is ignored."}],
        "security": [],
        "paths": paths,
        "components": {"responses": {"Error": error}, "schemas": schemas.finish()},
        "x-error-codes": Code::ALL.iter().map(|code| code.catalogue_entry()).collect::<Value>(),
    })
}

fn describe(operation: &Operation, signature: &Signature, schemas: &mut Schemas) -> Value {
    let mut described = json!({"operationId": signature.id, "summary": operation.summary});
    let parameters = parameters::of(operation);
    if !parameters.is_empty() {
        described["parameters"] = parameters.into();
    }

    // The table names the request's type only as text, which nothing else ties to the signature.
    let body = signature.body.map(|schema| schema(schemas));
    let body_name = body.as_ref().and_then(|body| body["$ref"].as_str()?.rsplit('/').next());
    assert_eq!(body_name, operation.request, "the request of {}", signature.id);
    if let Some(schema) = body {
        described["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }

    let mut results = signature.results.iter().map(|(name, schema)| (*name, schema(schemas)));
    let (status, success) = match operation.kind {
        Kind::Json => {
            let (_, schema) = results.next().expect("a JSON operation has a result");
            ok("The operation succeeded.", "application/json", json!({"schema": schema}))
        }
        Kind::Text => {
            ok("The operation succeeded.", "text/plain", json!({"schema": {"type": "string"}}))
        }
        Kind::Events => ok(
            "Server-sent events. `x-events` maps each event name to the schema of its data.",
            "text/event-stream",
            json!({"schema": {"type": "string"}, "x-events": results.collect::<Value>()}),
        ),
        Kind::Upgrade => ("101", upgraded()),
    };
    described["responses"] =
        json!({status: success, "default": {"$ref": "#/components/responses/Error"}});
    described
}

fn ok(description: &str, media_type: &str, content: Value) -> (&'static str, Value) {
    ("200", json!({"description": description, "content": {media_type: content}}))
}

fn upgraded() -> Value {
    let headers = [
        (HEADER_STREAM, "The stream's ID."),
        (HEADER_PEER, "The peer's node ID."),
        (HEADER_PEER_ADDRESS, "The peer's address."),
        (HEADER_PEER_NAME, "The peer's alias or name, if it has one."),
        (HEADER_PROTOCOL, "The protocol that the service announced."),
    ];
    let header = |(name, text)| (name, json!({"description": text, "schema": {"type": "string"}}));
    json!({
        "description": "The stream is open, and the connection no longer carries HTTP.",
        "headers": headers.into_iter().map(header).collect::<Value>(),
    })
}

#[test]
fn the_golden_file_matches_the_types() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../spec/openapi/local.json");
    let derived = format!("{:#}\n", document());
    if std::env::var_os("HOMING_BLESS").is_some() {
        std::fs::write(path, &derived).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|golden| golden == derived);
    assert!(is_current, "spec/openapi/local.json is out of date; run: cargo xtask generate");
}
