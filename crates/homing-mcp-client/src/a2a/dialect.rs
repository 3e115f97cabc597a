//! Selects an interface from a card and builds requests for it.
//!
//! | | A2A 1.0 | A2A 0.3 |
//! |---|---|---|
//! | JSON-RPC | `SendMessage`, `SendStreamingMessage`, `GetTask` | `message/send`, `message/stream`, `tasks/get` |
//! | HTTP+JSON | `POST …/message:send`, `…/message:stream`, `GET …/tasks/{id}` | – |
//! | header | `A2A-Version: 1.0` | – |
//!
//! Only the path and query of an interface's URL are used, because the tunnel determines the host.

use data_encoding::HEXLOWER;
use homing_api::client::percent_encode;
use homing_api::{ApiError, Code};
use homing_os::random::random_seed;
use homing_registry::cards::{Card, Dialect};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request};
use serde_json::{Map, Value, json};
use url::{Position, Url};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binding {
    JsonRpc,
    HttpJson,
}

impl Binding {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Binding::JsonRpc => "JSONRPC",
            Binding::HttpJson => "HTTP+JSON",
        }
    }
}

/// The selected interface of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) binding: Binding,
    pub(super) dialect: Dialect,
    /// The path and query, exactly as the card has them (§8.3.2).
    target: PathAndQuery,
    tenant: Option<String>,
}

/// The user's message.
#[derive(Clone, Debug)]
pub struct Question {
    /// What to send. Without it, the call only waits for `task`.
    pub text: Option<String>,
    /// The conversation to continue.
    pub context: Option<String>,
    /// The task to continue.
    pub task: Option<String>,
}

impl Interface {
    /// Selects the first supported interface, or fails with `version_incompatible`.
    pub(super) fn choose(card: &Card) -> Result<Self, ApiError> {
        let offered = match card.dialect() {
            Dialect::V1 => card.fields().get("supportedInterfaces").and_then(Value::as_array),
            Dialect::V03 => None,
        };
        let new = offered.into_iter().flatten().filter_map(Self::read);
        let old = card.interfaces().into_iter().filter(|_| card.dialect() == Dialect::V03);
        let old = old.filter_map(|i| Self::of(i.binding, "0.3", i.url, None));
        // A 1.0 card may also list 0.3 interfaces, which are the last choice.
        let mut known: Vec<_> = new.chain(old).collect();
        known.sort_by_key(|i| i.dialect == Dialect::V03);
        known.into_iter().next().ok_or_else(|| {
            let offers: Vec<_> = card.interfaces().iter().map(|i| i.binding.to_owned()).collect();
            ApiError::new(Code::VersionIncompatible, "the card offers no supported interface").why(
                format!("it offers [{}]; JSONRPC and HTTP+JSON are supported", offers.join(", ")),
            )
        })
    }

    fn read(item: &Value) -> Option<Self> {
        let version = item["protocolVersion"].as_str().unwrap_or("1.0");
        let tenant = item["tenant"].as_str().filter(|t| !t.is_empty()).map(str::to_owned);
        Self::of(item["protocolBinding"].as_str()?, version, item["url"].as_str()?, tenant)
    }

    fn of(binding: &str, version: &str, url: &str, tenant: Option<String>) -> Option<Self> {
        let dialect = if version.starts_with("0.") { Dialect::V03 } else { Dialect::V1 };
        let binding = match (binding.trim().to_ascii_uppercase().as_str(), dialect) {
            ("JSONRPC", _) => Binding::JsonRpc,
            ("HTTP+JSON", Dialect::V1) => Binding::HttpJson,
            _ => return None,
        };
        let url = Url::parse(url).ok()?;
        let target: PathAndQuery = url[Position::BeforePath..Position::AfterQuery].parse().ok()?;
        target.path().starts_with('/').then_some(Self { binding, dialect, target, tenant })
    }

    /// Builds the request that sends a message. Its answer names the task as soon as that exists.
    pub(super) fn message_request(
        &self,
        question: &Question,
        stream: bool,
    ) -> Request<Full<Bytes>> {
        let mut params = self.params(question);
        // The answer to a follow-up could still show the state that the message is meant to end.
        if !stream && question.task.is_none() {
            params["configuration"] = match self.dialect {
                Dialect::V1 => json!({ "returnImmediately": true }),
                Dialect::V03 => json!({ "blocking": false }),
            };
        }
        let (old, new, route) = if stream {
            ("message/stream", "SendStreamingMessage", "/message:stream")
        } else {
            ("message/send", "SendMessage", "/message:send")
        };
        match (self.binding, self.dialect) {
            (Binding::HttpJson, _) => self.request(Method::POST, &self.route(route), Some(params)),
            (Binding::JsonRpc, Dialect::V1) => self.rpc(new, params),
            (Binding::JsonRpc, Dialect::V03) => self.rpc(old, params),
        }
    }

    /// Builds the request for a task's current state.
    pub(super) fn task_request(&self, task: &str) -> Request<Full<Bytes>> {
        let params = self.with_tenant(json!({ "id": task }));
        match (self.binding, self.dialect) {
            (Binding::HttpJson, _) => {
                let route = self.route(&format!("/tasks/{}", percent_encode(task)));
                self.request(Method::GET, &route, None)
            }
            (Binding::JsonRpc, Dialect::V1) => self.rpc("GetTask", params),
            (Binding::JsonRpc, Dialect::V03) => self.rpc("tasks/get", params),
        }
    }

    fn params(&self, question: &Question) -> Value {
        let mut message = Map::new();
        let (role, part) = match self.dialect {
            Dialect::V1 => ("ROLE_USER", json!({ "text": question.text })),
            Dialect::V03 => {
                message.insert("kind".into(), "message".into());
                ("user", json!({ "kind": "text", "text": question.text }))
            }
        };
        message.insert("messageId".into(), message_id().into());
        message.insert("role".into(), role.into());
        message.insert("parts".into(), json!([part]));
        for (key, value) in [("contextId", &question.context), ("taskId", &question.task)] {
            if let Some(value) = value {
                message.insert(key.into(), value.clone().into());
            }
        }
        self.with_tenant(json!({ "message": message }))
    }

    fn with_tenant(&self, mut params: Value) -> Value {
        if let Some(tenant) = &self.tenant {
            params["tenant"] = tenant.clone().into();
        }
        params
    }

    /// Builds an HTTP+JSON path, with the tenant as its first segment (§11.3).
    fn route(&self, route: &str) -> String {
        let tenant = self.tenant.as_ref().map(|t| format!("/{}", percent_encode(t)));
        let query = self.target.query().map_or_default(|query| format!("?{query}"));
        let base = self.target.path().trim_end_matches('/');
        format!("{base}{}{route}{query}", tenant.unwrap_or_default())
    }

    fn rpc(&self, method: &str, params: Value) -> Request<Full<Bytes>> {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        self.request(Method::POST, self.target.as_str(), Some(body))
    }

    fn request(&self, method: Method, path: &str, body: Option<Value>) -> Request<Full<Bytes>> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(ACCEPT, "application/json, application/a2a+json, text/event-stream");
        if self.dialect == Dialect::V1 {
            request = request.header("a2a-version", "1.0");
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let body = body.map_or_default(|b| b.to_string());
        request.body(Full::new(body.into())).expect("the path was validated")
    }
}

/// Returns an ID that is unique for this sender, as A2A requires.
fn message_id() -> String {
    format!("homing-{}", HEXLOWER.encode(&random_seed()[..16]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn card(interfaces: &Value) -> Card {
        let card = json!({ "name": "a", "description": "b", "version": "1", "capabilities": {},
            "defaultInputModes": [], "defaultOutputModes": [], "skills": [],
            "supportedInterfaces": interfaces });
        Card::parse(card.to_string().as_bytes()).unwrap()
    }

    fn question() -> Question {
        Question { text: Some("hi".into()), context: Some("c1".into()), task: None }
    }

    #[test]
    fn the_first_supported_interface_is_chosen() {
        let offer = |binding: &str, version: &str, url: &str| {
            json!({
                "url": url, "protocolBinding": binding, "protocolVersion": version
            })
        };
        let all = card(&json!([
            offer("GRPC", "1.0", "https://a.example/grpc"),
            offer("JSONRPC", "0.3", "https://a.example/old"),
            offer("HTTP+JSON", "1.0", "https://a.example/v1/?x=1"),
            offer("JSONRPC", "1.0", "https://a.example/rpc"),
        ]));
        let chosen = Interface::choose(&all).unwrap();
        assert_eq!((chosen.binding, chosen.dialect), (Binding::HttpJson, Dialect::V1));
        let none = card(&json!([offer("GRPC", "1.0", "https://a.example/")]));
        assert_eq!(Interface::choose(&none).unwrap_err().code, Code::VersionIncompatible);
    }

    #[test]
    fn the_trailing_slash_and_query_of_the_url_are_kept() {
        for (binding, uri) in
            [("jsonrpc ", "/agent/?k=1"), ("HTTP+JSON", "/agent/message:send?k=1")]
        {
            let interface = Interface::of(binding, "1.0", "http://h/agent/?k=1#x", None).unwrap();
            assert_eq!(interface.message_request(&question(), false).uri(), uri);
        }
    }

    #[test]
    fn requests_follow_the_binding_and_version_of_the_interface() {
        let new = Interface::of("JSONRPC", "1.0", "http://127.0.0.1:9999/", None).unwrap();
        let asked = new.message_request(&question(), false);
        assert_eq!(
            (asked.uri().path(), &asked.headers()["a2a-version"]),
            ("/", &"1.0".parse().unwrap())
        );
        let message = &new.params(&question())["message"];
        assert_eq!((&message["role"], &message["contextId"]), (&json!("ROLE_USER"), &json!("c1")));
        let rest = Interface::of("HTTP+JSON", "1.0", "http://h/api/", Some("t".into())).unwrap();
        assert_eq!(rest.message_request(&question(), true).uri().path(), "/api/t/message:stream");
        assert_eq!(rest.task_request("a/b").uri().path(), "/api/t/tasks/a%2Fb");
        let old = Interface::of("JSONRPC", "0.3.0", "http://h/a2a", None).unwrap();
        assert!(!old.message_request(&question(), false).headers().contains_key("a2a-version"));
        assert_eq!(old.params(&question())["message"]["parts"][0]["kind"], "text");
        assert_eq!(Interface::of("HTTP+JSON", "0.3", "http://h/", None), None);
    }
}
