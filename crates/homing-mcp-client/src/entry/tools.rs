//! Calls of tools: the entry's own, and those of peers.

use homing_api::tools::{ToolList, ToolQuery};
use homing_api::{ApiError, Code};
use homing_gateway::Peer;
use homing_mcp::wire::{CALL_TOOL, INVALID_PARAMS};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::directory::Route;
use super::forward::{Exchange, Reply, in_transit};
use super::limits::DEFINITION_WAIT;
use super::lists::CALL_READ_ONLY;
use super::values::{CallParams, add_meta, member, object, structured};
use super::{agents, find, messages};
use crate::client::session::{RawObject, raw};
use crate::names;
use crate::server::{Response, rpc_error};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    server: String,
    tool: String,
    arguments: Option<Box<RawValue>>,
}

impl Exchange<'_> {
    pub(super) async fn call(&self) -> Response {
        let params = self.request.call_params()?;
        let api = &self.entry.daemon.api;
        let outcome = match params.name.as_str() {
            "find_tools" => self.find(&params).await,
            "call_tool" | CALL_READ_ONLY => self.call_found(&params).await,
            "send_message" => messages::send(api, &params).await,
            "read_messages" => messages::read(api, &params).await,
            "ask_agent" => agents::ask(api, &params).await,
            name => return self.call_listed(name).await,
        };
        // A model reads a tool's error, but may never see one of the protocol.
        Ok(outcome.unwrap_or_else(|error| structured(&error, true)))
    }

    async fn find(&self, params: &CallParams<'_>) -> Result<RawObject, ApiError> {
        let daemon = &self.entry.daemon;
        let found = find::find(&daemon.api, daemon.client().await?, params).await;
        self.entry.outdate();
        found
    }

    /// Calls a tool by its listed name. The server's own errors pass unchanged.
    async fn call_listed(&self, name: &str) -> Response {
        let listed = self.route(name, |it| &it.tool_routes).await;
        let Some(route) = listed.or_else(|| self.entry.directory().route_of_page(name)) else {
            let unknown = || rpc_error(INVALID_PARAMS, "unknown tool; search with find_tools");
            return Err(self.entry.directory().failure.clone().map_or_else(unknown, in_transit));
        };
        let error = match self.call_at(&route, self.params(), self.request.is_stateless()).await {
            Ok(Reply { refusal: Some(error), .. }) if error.code != Code::AgentFailed => error,
            Ok(reply) => return reply.response,
            Err(error) => error,
        };
        let error = route.name_in(error);
        if self.request.params.contains_key("task") {
            return Err(in_transit(error));
        }
        let mut result = structured(&error, true);
        // Clients would check it against the tool's output schema.
        result.remove("structuredContent");
        Ok(result)
    }

    async fn call_found(&self, given: &CallParams<'_>) -> Result<RawObject, ApiError> {
        let Call { server, tool, arguments } = given.arguments()?;
        let (peer, service) = names::parse(&server)?;
        let origin = names::of(&peer, &service.unwrap_or_else(names::default_service));
        let route = Route { server: origin.clone(), origin, name: tool };
        let arguments =
            arguments.map_or_else(|| raw(&Map::new()), |it| unquoted(&it).unwrap_or(it));
        if !arguments.get().starts_with('{') {
            return Err(ApiError::new(Code::Usage, "the arguments must be a JSON object"));
        }
        if given.name == CALL_READ_ONLY {
            check_read_only(&self.definitions(&route).await?, &route)?;
        }
        let mut params = self.params();
        params.insert("arguments".to_owned(), arguments);
        let Reply { response, refusal, .. } = self.call_at(&route, params, true).await?;
        response.map_err(|error| {
            let message = error["message"].as_str().unwrap_or_default();
            refusal.unwrap_or_else(|| ApiError::new(Code::AgentFailed, message))
        })
    }

    /// With `waits_for_task`, it also runs a tool that needs a task which the client cannot ask for.
    async fn call_at(
        &self,
        route: &Route,
        mut params: RawObject,
        waits_for_task: bool,
    ) -> Result<Reply, ApiError> {
        params.insert("name".to_owned(), raw(&route.name));
        params.entry("arguments".to_owned()).or_insert_with(|| raw(&Map::new()));
        let mut reply = self.send(&route.server, CALL_TOOL, &params).await?;
        let has_failed =
            reply.response.as_ref().ok().is_none_or(|it| member(it, "isError") == Some(true));
        // Such a tool refuses a plain call without running.
        if has_failed
            && waits_for_task
            && !params.contains_key("task")
            && self.needs_task(route).await
        {
            reply = self.call_as_task(route, params).await?;
        }
        if let Ok(result) = &mut reply.response {
            label(result, &route.origin, &reply.member);
        }
        Ok(reply)
    }

    async fn needs_task(&self, route: &Route) -> bool {
        let list = self.definitions(route).await.unwrap_or_default();
        let mut definitions = list.tools.iter().filter_map(|tool| tool.definition.as_ref());
        definitions.any(|it| it.get("execution").is_some_and(|it| it["taskSupport"] == "required"))
    }

    async fn call_as_task(&self, route: &Route, mut params: RawObject) -> Result<Reply, ApiError> {
        params.insert("task".to_owned(), raw(&Map::new()));
        let begun = self.send(&route.server, CALL_TOOL, &params).await?;
        let task = begun.response.as_ref().ok().and_then(|it| member::<Value>(it, "task"));
        let mut params = object(&json!({ "taskId": task.unwrap_or_default()["taskId"] }));
        match self.locate_task(&mut params) {
            Ok(server) => self.send(&server, "tasks/result", &params).await,
            Err(_) => Ok(begun),
        }
    }

    /// Lists one tool, at each server that a call could reach.
    async fn definitions(&self, route: &Route) -> Result<ToolList, ApiError> {
        let (peer, service) = names::parse(&route.server)?;
        let query = ToolQuery {
            server: Some(format!("{peer}/{}", service.unwrap_or_else(names::default_service))),
            timeout_ms: Some(DEFINITION_WAIT.as_millis() as u64),
            ..Default::default()
        };
        let mut list = self.entry.daemon.tools(query).await?;
        list.tools.retain(|tool| tool.name == route.name);
        Ok(list)
    }
}

/// Fails unless every server that could take the call is a member's, and marks the tool read-only.
fn check_read_only(list: &ToolList, route: &Route) -> Result<(), ApiError> {
    let refusal = |why: &str| {
        let message = format!("{} of {} is not known to be read-only", route.name, route.origin);
        Err(ApiError::new(Code::PermissionDenied, message).why(why).hint("use call_tool"))
    };
    for server in &list.servers {
        let tool = list.tools.iter().find(|tool| tool.server == server.server);
        let hints = tool.and_then(|tool| tool.definition.as_ref()?.get("annotations"));
        match &server.error {
            // A tag passes over such a member.
            Some(error) if error.code == Code::PeerOffline && !list.tools.is_empty() => {}
            Some(error) => return Err(error.clone()),
            None if !server.trusted => return refusal("its server is outside the fleet"),
            None if hints.is_some_and(|hints| hints["readOnlyHint"] == true) => {}
            None => return refusal("its server does not say so"),
        }
    }
    if list.tools.is_empty() { refusal("no server lists it") } else { Ok(()) }
}

/// Says who has answered. A model sees no `_meta`, and a tag does not tell it the member.
fn label(result: &mut RawObject, origin: &str, answerer: &str) {
    add_meta(result, "homing/origin", &origin);
    add_meta(result, "homing/member", &answerer);
    if matches!(names::parse(origin), Ok((Peer::Tag(_), _)))
        && let Some(mut content) = member::<Vec<Box<RawValue>>>(result, "content")
    {
        content.push(raw(&json!({ "type": "text", "text": format!("(answered by {answerer})") })));
        result.insert("content".to_owned(), raw(&content));
    }
}

/// Models often write an object that has no schema as a string.
fn unquoted(json: &RawValue) -> Option<Box<RawValue>> {
    serde_json::from_str(&serde_json::from_str::<String>(json.get()).ok()?).ok()
}
