//! The payload of a card's signature: canonical JSON (JCS, RFC 8785) of the card without
//! `signatures`.
//!
//! A2A 1.0 §8.4.1 omits default values according to the presence rules of its protocol buffer
//! schema (§5.7), which the tables below reproduce. Unknown fields are kept, because their default
//! is unknown.
//!
//! Signers differ: they follow that rule or sign the card as written, and some also drop every
//! empty value. An absent field means the same as its default, so a signature over any of these
//! forms is accepted. `serde_json_canonicalizer` sorts keys by UTF-16 and formats numbers like
//! ECMAScript.

use serde_json::{Map, Value};

use super::Card;

/// When a field is part of the signed payload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// Always included.
    Required,
    /// Included when set: `optional` fields, messages and oneofs.
    Explicit,
    /// Included when it differs from its default.
    Implicit,
}
use Presence::{Explicit, Implicit, Required};

#[derive(Clone, Copy)]
enum Shape {
    /// A scalar, a list of scalars, or free JSON.
    Plain,
    /// One message.
    One(&'static [Field]),
    /// A list of messages.
    List(&'static [Field]),
    /// A map to messages.
    Named(&'static [Field]),
}
use Shape::{List, Named, One, Plain};

struct Field(&'static str, Presence, Shape);

const CARD: &[Field] = &[
    Field("name", Required, Plain),
    Field("description", Required, Plain),
    Field("supportedInterfaces", Required, List(INTERFACE)),
    Field("provider", Explicit, One(&[])),
    Field("version", Required, Plain),
    Field("documentationUrl", Explicit, Plain),
    Field("capabilities", Required, One(CAPABILITIES)),
    Field("securitySchemes", Implicit, Named(SCHEME)),
    Field("securityRequirements", Implicit, List(REQUIREMENT)),
    Field("defaultInputModes", Required, Plain),
    Field("defaultOutputModes", Required, Plain),
    Field("skills", Required, List(SKILL)),
    Field("iconUrl", Explicit, Plain),
];
const INTERFACE: &[Field] = &[
    Field("url", Required, Plain),
    Field("protocolBinding", Required, Plain),
    Field("tenant", Implicit, Plain),
    Field("protocolVersion", Required, Plain),
];
const CAPABILITIES: &[Field] = &[
    Field("streaming", Explicit, Plain),
    Field("pushNotifications", Explicit, Plain),
    Field("extensions", Implicit, List(EXTENSION)),
    Field("extendedAgentCard", Explicit, Plain),
];
const EXTENSION: &[Field] = &[
    Field("uri", Implicit, Plain),
    Field("description", Implicit, Plain),
    Field("required", Implicit, Plain),
    Field("params", Explicit, Plain),
];
const SKILL: &[Field] = &[
    Field("id", Required, Plain),
    Field("name", Required, Plain),
    Field("description", Required, Plain),
    Field("tags", Required, Plain),
    Field("examples", Implicit, Plain),
    Field("inputModes", Implicit, Plain),
    Field("outputModes", Implicit, Plain),
    Field("securityRequirements", Implicit, List(REQUIREMENT)),
];
const REQUIREMENT: &[Field] = &[Field("schemes", Implicit, Named(SCOPES))];
const SCOPES: &[Field] = &[Field("list", Implicit, Plain)];
const SCHEME: &[Field] = &[
    Field("apiKeySecurityScheme", Explicit, One(DESCRIBED)),
    Field("httpAuthSecurityScheme", Explicit, One(HTTP)),
    Field("oauth2SecurityScheme", Explicit, One(OAUTH2)),
    Field("openIdConnectSecurityScheme", Explicit, One(DESCRIBED)),
    Field("mtlsSecurityScheme", Explicit, One(DESCRIBED)),
];
const DESCRIBED: &[Field] = &[Field("description", Implicit, Plain)];
const HTTP: &[Field] =
    &[Field("description", Implicit, Plain), Field("bearerFormat", Implicit, Plain)];
const OAUTH2: &[Field] = &[
    Field("description", Implicit, Plain),
    Field("flows", Required, One(FLOWS)),
    Field("oauth2MetadataUrl", Implicit, Plain),
];
const FLOWS: &[Field] = &[
    Field("authorizationCode", Explicit, One(FLOW)),
    Field("clientCredentials", Explicit, One(FLOW)),
    Field("implicit", Explicit, One(FLOW_DEPRECATED)),
    Field("password", Explicit, One(FLOW_DEPRECATED)),
    Field("deviceCode", Explicit, One(FLOW)),
];
const FLOW: &[Field] =
    &[Field("refreshUrl", Implicit, Plain), Field("pkceRequired", Implicit, Plain)];
const FLOW_DEPRECATED: &[Field] = &[
    Field("authorizationUrl", Implicit, Plain),
    Field("tokenUrl", Implicit, Plain),
    Field("refreshUrl", Implicit, Plain),
    Field("scopes", Implicit, Plain),
];

/// Serialises a value as canonical JSON (RFC 8785).
#[must_use]
pub fn jcs(value: &Value) -> Vec<u8> {
    serde_json_canonicalizer::to_vec(value).expect("a JSON value without NaN serialises to memory")
}

/// Returns the payload that A2A 1.0 §8.4.1 specifies.
#[must_use]
pub fn payload(card: &Card) -> Vec<u8> {
    jcs(&Value::Object(without_defaults(&unsigned(card), CARD)))
}

/// Returns every accepted payload form, starting with the specified one.
#[must_use]
pub(super) fn payloads(card: &Card) -> Vec<Vec<u8>> {
    let plain = Value::Object(unsigned(card));
    let mut forms = vec![payload(card)];
    for form in [jcs(&plain), jcs(&without_empties(&plain).unwrap_or_default()), sdk_payload(card)]
    {
        if !forms.contains(&form) {
            forms.push(form);
        }
    }
    forms
}

/// Returns the payload that the official SDKs verify: [`payload`] without any empty value.
pub(super) fn sdk_payload(card: &Card) -> Vec<u8> {
    let reduced = Value::Object(without_defaults(&unsigned(card), CARD));
    jcs(&without_empties(&reduced).unwrap_or_default())
}

/// Returns JSON pointers to fields that A2A 1.0 does not define. The SDKs drop them before verifying.
///
/// Security schemes and the provider are not examined.
pub(super) fn unknown_fields(card: &Card) -> Vec<String> {
    let mut found = Vec::new();
    find_unknown("", &Value::Object(unsigned(card)), CARD, &mut found);
    found
}

fn find_unknown(at: &str, message: &Value, schema: &[Field], found: &mut Vec<String>) {
    for (key, value) in message.as_object().into_iter().flatten() {
        let at = format!("{at}/{}", key.replace('~', "~0").replace('/', "~1"));
        match schema.iter().find(|Field(name, ..)| name == key).map(|field| field.2) {
            None => found.push(at),
            Some(One(inner)) if !inner.is_empty() => find_unknown(&at, value, inner, found),
            Some(List(inner)) => {
                for (i, item) in value.as_array().into_iter().flatten().enumerate() {
                    find_unknown(&format!("{at}/{i}"), item, inner, found);
                }
            }
            Some(_) => {}
        }
    }
}

fn unsigned(card: &Card) -> Map<String, Value> {
    let kept = card.fields().iter().filter(|(key, _)| key.as_str() != "signatures");
    kept.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn without_defaults(message: &Map<String, Value>, schema: &[Field]) -> Map<String, Value> {
    let mut kept = Map::new();
    for (key, value) in message {
        let known = schema.iter().find(|Field(name, ..)| name == key);
        let Some(Field(_, presence, shape)) = known else {
            kept.insert(key.clone(), value.clone());
            continue;
        };
        let is_absent = match presence {
            Required => false,
            Explicit => value.is_null(),
            Implicit => is_default(value),
        };
        if !is_absent {
            kept.insert(key.clone(), reduced(value, *shape));
        }
    }
    kept
}

fn reduced(value: &Value, shape: Shape) -> Value {
    let inner = |value: &Value, schema| match value {
        Value::Object(map) => Value::Object(without_defaults(map, schema)),
        other => other.clone(),
    };
    match (shape, value) {
        (One(schema), value) => inner(value, schema),
        (List(schema), Value::Array(list)) => list.iter().map(|v| inner(v, schema)).collect(),
        (Named(schema), Value::Object(map)) => {
            map.iter().map(|(k, v)| (k.clone(), inner(v, schema))).collect()
        }
        _ => value.clone(),
    }
}

fn is_default(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// Recursively removes nulls and empty strings, lists and objects; returns `None` if nothing
/// remains.
pub(super) fn without_empties(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::String(text) if text.is_empty() => None,
        Value::Array(list) => {
            let list: Vec<_> = list.iter().filter_map(without_empties).collect();
            (!list.is_empty()).then_some(Value::Array(list))
        }
        Value::Object(map) => {
            let kept = |(k, v): (&String, &Value)| Some((k.clone(), without_empties(v)?));
            let map: Map<_, _> = map.iter().filter_map(kept).collect();
            (!map.is_empty()).then_some(Value::Object(map))
        }
        other => Some(other.clone()),
    }
}
