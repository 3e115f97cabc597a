//! Finds the server that a request is about, and forwards the request.

use std::borrow::Cow;
use std::collections::BTreeMap;

use homing_api::tools::ToolServer;
use homing_api::{ApiError, Code};
use homing_mcp::message::{Message, NO_ID};
use homing_mcp::wire::{CALL_TOOL, INVALID_PARAMS};
use homing_os::clock;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::daemon::{OnMessage, answerer};
use super::directory::{Directory, Route};
use super::limits::{DEFINITION_WAIT, LIST_REUSE, TASK_PAGES_MAX};
use super::naming;
use super::state::Entry;
use super::values::{member, message_of, object, part};
use crate::client::session::{RawObject, raw};
use crate::limits::QUESTION_ROUNDS_MAX;
use crate::lists::is_starting;
use crate::server::{Request, Response, rpc_error};

pub(super) const SET_LEVEL: &str = "logging/setLevel";
/// The keys of `_meta` that a server receives. Others may describe the user's machine.
const META_KEYS: [&str; 5] =
    ["traceparent", "tracestate", "baggage", "progressToken", "io.modelcontextprotocol/logLevel"];

/// One request of the assistant's.
pub(super) struct Exchange<'a> {
    pub(super) entry: &'a Entry,
    pub(super) request: &'a Request,
    pub(super) on_message: OnMessage<'a>,
}

/// What a server has responded.
pub(super) struct Reply {
    pub(super) member: String,
    pub(super) response: Response,
    /// What its error means.
    pub(super) refusal: Option<ApiError>,
}

impl Exchange<'_> {
    pub(super) async fn run(&self) -> Response {
        if self.request.method == CALL_TOOL {
            return self.call().await;
        }

        let mut params = self.params();
        let server = match self.request.method.as_str() {
            "tasks/list" => return self.list_tasks().await,
            "prompts/get" => self.locate_prompt(&mut params).await?,
            "resources/read" | "resources/subscribe" | "resources/unsubscribe" => {
                self.locate_resource(&mut params).await?
            }
            "tasks/get" | "tasks/result" | "tasks/update" | "tasks/cancel" => {
                self.locate_task(&mut params)?
            }
            "completion/complete" => {
                let mut subject: RawObject = member(&params, "ref").unwrap_or_default();
                let server = if subject.contains_key("uri") {
                    self.locate_resource(&mut subject).await?
                } else {
                    self.locate_prompt(&mut subject).await?
                };
                params.insert("ref".to_owned(), raw(&subject));
                server
            }
            _ => return self.request.decline(),
        };
        self.send(&server, &self.request.method, &params).await.map_err(in_transit)?.response
    }

    /// Returns the parameters as a server may see them.
    pub(super) fn params(&self) -> RawObject {
        let mut meta = self.request.meta();
        meta.retain(|key, _| META_KEYS.contains(&key.as_str()));
        let mut params = self.request.params.clone();
        params.insert("_meta".to_owned(), raw(&meta));
        params
    }

    /// Sends a request, and repeats it with the answers if a stateless server has questions.
    pub(super) async fn send(
        &self,
        server: &str,
        method: &str,
        params: &RawObject,
    ) -> Result<Reply, ApiError> {
        self.pass_level(server).await;
        let mut params = Cow::Borrowed(params);
        for _ in 0..QUESTION_ROUNDS_MAX {
            let reply = self.send_once(server, method, &params).await?;
            let result = match &reply.response {
                Ok(result) if needs_input(result) && !self.request.is_stateless() => result,
                _ => return Ok(reply),
            };

            // The next round brings the server's state back, with an answer to each question.
            let params = params.to_mut();
            let questions: BTreeMap<String, RawObject> =
                member(result, "inputRequests").unwrap_or_default();
            params.remove("requestState");
            params.extend(result.get("requestState").map(|it| ("requestState".into(), it.clone())));
            let mut answers = BTreeMap::new();
            for (key, question) in questions {
                match self.entry.questions.ask(question, self.on_message).await {
                    Ok(answer) => answers.insert(key, answer),
                    response => return Ok(Reply { response, ..reply }),
                };
            }
            params.insert("inputResponses".to_owned(), raw(&answers));
        }
        Err(ApiError::new(Code::LimitReached, format!("{server} keeps asking questions")))
    }

    async fn send_once(
        &self,
        server: &str,
        method: &str,
        params: &RawObject,
    ) -> Result<Reply, ApiError> {
        let on_message = |message: Message| {
            if let Some(message) = self.entry.translate(server, message) {
                (self.on_message)(message);
            }
        };
        let done = self.entry.daemon.request(server, method, params, &on_message).await?;
        let response = if let Some(mut result) = part::<RawObject>(done.message.get(), "result") {
            self.entry.show(&answerer(server, &done), &mut result);
            if let Some(mut meta) = member::<RawObject>(&result, "_meta") {
                // It would pass for the entry's own.
                meta.remove("io.modelcontextprotocol/serverInfo");
                result.insert("_meta".to_owned(), raw(&meta));
            }
            Ok(result)
        } else {
            // A server may cut its message inside an emoji, which `to_value` repairs.
            let error = message_of(&done.message).to_value()["error"].take();
            if !error.is_object() {
                let message = format!("the result of {server} is malformed");
                return Err(ApiError::new(Code::AgentFailed, message));
            }
            Err(error)
        };
        Ok(Reply { member: done.member, response, refusal: done.refusal })
    }

    async fn pass_level(&self, server: &str) {
        let Some(level) = self.entry.logging.lock().level.clone() else { return };
        let directory = self.entry.directory();
        let logs = directory.capable("logging").iter().any(|it| naming::route(it) == server);
        let params = object(&json!({ "level": level }));
        let is_told = self.entry.logging.lock().told.contains(server);
        if logs && !is_told && self.send_once(server, SET_LEVEL, &params).await.is_ok() {
            self.entry.logging.lock().told.insert(server.to_owned());
        }
    }

    /// Looks a name up. The assistant may know it from an earlier run of the entry.
    pub(super) async fn route(
        &self,
        name: &str,
        table: fn(&Directory) -> &BTreeMap<String, Route>,
    ) -> Option<Route> {
        let mut directory = self.entry.directory();
        let began = clock::instant();
        while !table(&directory).contains_key(name) && began.elapsed() < DEFINITION_WAIT {
            self.entry.outdate();
            directory = self.entry.refresh().await;
            let may_have_it = |it: &ToolServer| is_starting(it) && naming::is_of(it, name);
            if directory.failure.is_some() || !directory.servers.iter().any(may_have_it) {
                break;
            }
            sleep(LIST_REUSE).await;
        }
        table(&directory).get(name).cloned()
    }

    async fn locate_prompt(&self, params: &mut RawObject) -> Result<String, Value> {
        let name: String = member(params, "name").unwrap_or_default();
        let route = self.route(&name, |it| &it.prompt_routes).await;
        let route = route.ok_or_else(|| rpc_error(INVALID_PARAMS, "unknown prompt"))?;
        params.insert("name".to_owned(), raw(&route.name));
        Ok(route.server)
    }

    /// Never tries one server after another, since that could read the wrong machine's file.
    async fn locate_resource(&self, params: &mut RawObject) -> Result<String, Value> {
        let uri: String = member(params, "uri").unwrap_or_default();
        let known = || self.entry.handles.lock().resources.resolve(&uri);
        let directory =
            if known().is_some() { self.entry.directory() } else { self.entry.refresh().await };
        let only = || match directory.capable("resources")[..] {
            [server] => Some((server.server.clone(), uri.clone())),
            _ => None,
        };
        let (server, original) = known().or_else(only).ok_or_else(|| {
            let why = "no server has shown this resource; name one, as in homing:SERVER;URI";
            rpc_error(INVALID_PARAMS, why)
        })?;
        params.insert("uri".to_owned(), raw(&original));
        Ok(server)
    }

    /// Asks for the updates of a resource, and returns whether its server has agreed.
    pub(super) async fn subscribe(&self, uri: &str) -> bool {
        let mut params = object(&json!({ "uri": uri }));
        let Ok(server) = self.locate_resource(&mut params).await else { return false };
        self.send(&server, "resources/subscribe", &params).await.is_ok_and(|it| it.response.is_ok())
    }

    pub(super) fn locate_task(&self, params: &mut RawObject) -> Result<String, Value> {
        let id: String = member(params, "taskId").unwrap_or_default();
        let found = self.entry.handles.lock().tasks.resolve(&id);
        let (server, original) = found.ok_or_else(|| rpc_error(INVALID_PARAMS, "unknown task"))?;
        params.insert("taskId".to_owned(), raw(&original));
        Ok(server)
    }

    /// Lists the tasks at the servers where this assistant has started one.
    async fn list_tasks(&self) -> Response {
        let servers = self.entry.handles.lock().tasks.servers.clone();
        let mut tasks: Vec<Box<RawValue>> = Vec::new();
        for server in servers {
            let mut params = RawObject::new();
            for _ in 0..TASK_PAGES_MAX {
                let reply = self.send(&server, "tasks/list", &params).await;
                let Ok(Reply { response: Ok(page), .. }) = reply else { break };
                tasks.append(&mut member(&page, "tasks").unwrap_or_default());
                let Some(cursor) = member::<String>(&page, "nextCursor") else { break };
                params.insert("cursor".to_owned(), raw(&cursor));
            }
        }
        Ok(RawObject::from([("tasks".to_owned(), raw(&tasks))]))
    }
}

fn needs_input(result: &RawObject) -> bool {
    member::<String>(result, "resultType").is_some_and(|it| it == "input_required")
}

pub(super) fn in_transit(error: ApiError) -> Value {
    Message::failure(NO_ID, &error).to_value()["error"].take()
}
