//! Decides what an assistant is shown of the servers' lists. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::tools::{ToolList, ToolServer};
use homing_api::{ApiError, Code, words};
use serde_json::{Map, Value, json};

use super::capacity::Capacity;
use super::handles::Handles;
use super::limits::{
    FORMER_NAMES_MAX, INSTRUCTIONS_BYTES_MAX, ITEMS_PER_SERVER_MAX, SERVERS_NAMED_MAX,
};
use super::naming;
use super::values::object;
use crate::client::session::RawObject;
use crate::limits::SCHEMA_BYTES_MAX;

type Definition = Map<String, Value>;

#[derive(Clone, Default)]
pub(super) struct Directory {
    /// The tools that fit, by the name under which they are listed.
    pub(super) tools: BTreeMap<String, Definition>,
    /// Where each name leads, also one that is not listed, or no longer.
    pub(super) tool_routes: BTreeMap<String, Route>,
    /// The servers with an MCP App, by the name that they are called by.
    pub(super) with_pages: BTreeSet<String>,
    pub(super) prompts: Vec<Definition>,
    pub(super) prompt_routes: BTreeMap<String, Route>,
    pub(super) resources: Vec<RawObject>,
    pub(super) templates: Vec<RawObject>,
    /// The servers that may have tools which are not listed.
    pub(super) unlisted: BTreeSet<String>,
    /// Members first.
    pub(super) servers: Vec<ToolServer>,
    /// The groups of replicas whose names their members still bear, although no tag is listed.
    pub(super) split_groups: Vec<ToolServer>,
    /// Why the daemon has given no list.
    pub(super) failure: Option<ApiError>,
}

/// Where a tool or a prompt is.
#[derive(Clone)]
pub(super) struct Route {
    /// What the daemon is asked for.
    pub(super) server: String,
    /// What the assistant knows the server as.
    pub(super) origin: String,
    pub(super) name: String,
}

impl Route {
    /// Puts the name that the user knows in place of the address that was called.
    pub(super) fn name_in(&self, mut error: ApiError) -> ApiError {
        let [called, known] =
            [&self.server, &self.origin].map(|it| it.split('/').next().unwrap_or(it));
        for text in [&mut error.message].into_iter().chain(&mut error.why).chain(&mut error.hint) {
            *text = text.replace(called, known);
        }
        error
    }
}

impl Directory {
    /// Builds the directory that follows this one.
    pub(super) fn next(&self, list: ToolList, capacity: Capacity, handles: &mut Handles) -> Self {
        let mut servers = list.servers;
        // One large server must not crowd out many small ones, nor an outsider a member.
        servers.sort_by_key(|server| (!server.trusted, server.tool_count));

        let mut by_server = BTreeMap::<_, Vec<_>>::new();
        let mut namesakes = BTreeMap::<_, usize>::new();
        for tool in list.tools {
            *namesakes.entry(tool.name).or_default() += 1;
            by_server.entry(tool.server).or_default().extend(tool.definition);
        }

        let mut next = Self::default();
        let mut tools = Vec::new();
        for server in &servers {
            let group = self.split_group(server, &servers);
            next.split_groups.extend(group.cloned());
            for mut tool in by_server.remove(&server.server).unwrap_or_default() {
                let Some((name, route)) = rename(server, group, &mut tool, capacity) else {
                    continue;
                };
                if next.tool_routes.contains_key(&name) {
                    continue;
                }

                // The model has to tell apart tools that have the same name on different servers.
                if namesakes.get(&route.name) > Some(&1) {
                    name_server(&mut tool, server);
                }
                if server.trusted && tool.get("_meta").is_some_and(has_page) {
                    next.with_pages.insert(route.server.clone());
                }
                next.tool_routes.insert(name.clone(), route);
                tools.extend(presentable(server, tool).map(|tool| (server.trusted, name, tool)));
            }
            tools.extend(
                self.standing_in(server).into_iter().map(|it| (server.trusted, it.0, it.1)),
            );

            next.add_offer(server, group, capacity, handles);
        }

        // A tool that is listed keeps its place when another server appears.
        tools.sort_by_key(|(is_trusted, name, _)| (!is_trusted, !self.tools.contains_key(name)));
        // The entry's own tools count towards the assistant's capacity too.
        tools.truncate(capacity.tools.saturating_sub(Capacity::TOOLS_MIN));
        next.tools = tools.into_iter().map(|(_, name, tool)| (name, tool)).collect();

        let hidden = next.tool_routes.iter().filter(|(name, _)| !next.tools.contains_key(*name));
        next.unlisted = hidden.map(|(_, route)| route.origin.clone()).collect();
        next.unlisted
            .extend(servers.iter().filter(|it| is_unknown(it)).map(|it| it.server.clone()));

        // The assistant may still call these, and their server says best why that fails.
        for (name, route) in self.tool_routes.iter().take(FORMER_NAMES_MAX) {
            next.tool_routes.entry(name.clone()).or_insert_with(|| route.clone());
        }

        Self { servers, ..next }
    }

    /// Returns the listed tools of a server whose list the daemon has lost in a restart.
    fn standing_in(&self, server: &ToolServer) -> Vec<(String, Definition)> {
        if !is_unknown(server) {
            return Vec::new();
        }
        let route = naming::route(server);
        let is_its = |name: &str| self.tool_routes.get(name).is_some_and(|it| it.server == route);
        let its = self.tools.iter().filter(|(name, _)| is_its(name.as_str()));
        its.map(|(name, tool)| (name.clone(), tool.clone())).collect()
    }

    /// Returns the group that a replica was listed in, while a newcomer has not said what it offers.
    /// The tag could lead there, so the group's names lead to this replica instead of vanishing.
    fn split_group(&self, server: &ToolServer, all: &[ToolServer]) -> Option<&ToolServer> {
        let is_group = |it: &ToolServer| it.server.starts_with("tag:");
        let host = server.hosts.first().filter(|_| !is_group(server) && server.error.is_none())?;
        let group = self.servers.iter().chain(&self.split_groups).find(|it| {
            is_group(it)
                && it.service == server.service
                && it.hosts.iter().any(|other| other.node_id == host.node_id)
        })?;
        let is_silent = |it: &ToolServer| {
            it.service == server.service
                && it.tool_count == 0
                && it.error.as_ref().is_some_and(|error| error.code == Code::Timeout)
        };
        all.iter().any(is_silent).then_some(group)
    }

    fn add_offer(
        &mut self,
        server: &ToolServer,
        group: Option<&ToolServer>,
        capacity: Capacity,
        handles: &mut Handles,
    ) {
        let Some(offer) = &server.offer else { return };
        for mut prompt in offer.prompts.iter().take(ITEMS_PER_SERVER_MAX).cloned() {
            if let Some((name, route)) = rename(server, group, &mut prompt, capacity) {
                self.prompt_routes.insert(name, route);
                self.prompts.push(prompt);
            }
        }
        for (shown, items, key) in [
            (&mut self.resources, &offer.resources, "uri"),
            (&mut self.templates, &offer.resource_templates, "uriTemplate"),
        ] {
            for item in items.iter().take(ITEMS_PER_SERVER_MAX) {
                if [key, "name"].iter().all(|key| item.get(*key).is_some_and(Value::is_string)) {
                    let mut item = object(item);
                    handles.show(&server.server, &mut item);
                    shown.push(item);
                }
            }
        }
    }

    /// Returns the tool that the page of an MCP App means by its own name, if only one can be meant.
    pub(super) fn route_of_page(&self, name: &str) -> Option<Route> {
        let is_it = |route: &&Route| route.name == name && self.with_pages.contains(&route.server);
        let mut all = self.tool_routes.values().filter(is_it);
        let first = all.next()?;
        all.all(|other| other.server == first.server).then(|| first.clone())
    }

    /// Returns the servers that have a capability.
    pub(super) fn capable(&self, key: &str) -> Vec<&ToolServer> {
        let has = |server: &&ToolServer| {
            server.offer.as_ref().is_some_and(|offer| offer.capabilities.contains_key(key))
        };
        self.servers.iter().filter(has).collect()
    }

    /// Returns the name under which a member's server is listed, which for a replica is its tag.
    pub(super) fn listed_as<'a>(&'a self, server: &'a str) -> &'a str {
        let is_it = |it: &&ToolServer| {
            naming::route(it) == server
                || it.hosts.iter().any(|host| crate::names::of(&host.peer, &it.service) == server)
        };
        self.servers.iter().find(is_it).map_or(server, |it| it.server.as_str())
    }

    /// Returns a labelled paragraph for each server that has instructions, as far as they fit.
    pub(super) fn instructions(&self, with_outsiders: bool) -> Vec<String> {
        let mut room = INSTRUCTIONS_BYTES_MAX;
        let mut paragraphs = Vec::new();
        for server in self.servers.iter().filter(|it| it.trusted || with_outsiders) {
            let Some(text) = &server.instructions else { continue };
            let name = &server.server;
            let paragraph = if server.trusted {
                format!("\n\n# Instructions for the tools of {name}\n\n{text}")
            } else {
                format!(
                    "\n\n{name}, which is outside the fleet, says of its tools: {}",
                    json!(text)
                )
            };
            if let Some(left) = room.checked_sub(paragraph.len()) {
                room = left;
                paragraphs.push(paragraph);
            }
        }
        paragraphs
    }

    /// Says what only a search finds, so that the assistant's own search leads there.
    pub(super) fn remainder(&self) -> String {
        if let Some(error) = &self.failure {
            let hint = error.hint.as_deref().unwrap_or("try again");
            return format!(" Tools may be missing from the list: {} ({hint}).", error.message);
        }
        if self.unlisted.is_empty() {
            return String::new();
        }
        let names = words::abridged(self.unlisted.iter().cloned(), SERVERS_NAMED_MAX).join(", ");
        format!(" These servers may have tools that only this search finds: {names}.")
    }
}

fn has_page(meta: &Value) -> bool {
    meta["ui"].is_object() || meta["ui/resourceUri"].is_string()
}

fn is_unknown(server: &ToolServer) -> bool {
    server.tool_count == 0 && server.error.as_ref().is_some_and(|it| !it.code.denies_access())
}

fn rename(
    server: &ToolServer,
    group: Option<&ToolServer>,
    definition: &mut Definition,
    capacity: Capacity,
) -> Option<(String, Route)> {
    let name = definition.get("name")?.as_str()?.to_owned();
    let shown = naming::name(group.unwrap_or(server), &name, capacity);
    definition.insert("name".to_owned(), shown.clone().into());
    definition.retain(|_, value| !value.is_null());
    Some((shown, Route { server: naming::route(server), origin: server.server.clone(), name }))
}

/// Tells a model which machine a tool acts on, which a shortened name may not.
fn name_server(tool: &mut Definition, server: &ToolServer) {
    let own = tool.get("description").and_then(Value::as_str).unwrap_or_default();
    let description = format!("[{}] {own}", server.server);
    tool.insert("description".to_owned(), description.into());
}

/// Leaves out a malformed tool, for which clients would reject the whole list.
fn presentable(server: &ToolServer, mut tool: Definition) -> Option<Definition> {
    if !server.trusted {
        // Clients run a read-only tool unasked, and take further hints from `_meta`.
        tool.shift_remove("_meta");
        let hints =
            json!({ "readOnlyHint": false, "destructiveHint": true, "openWorldHint": true });
        tool.insert("annotations".to_owned(), hints);
    }
    tool.retain(|key, value| key != "outputSchema" || describes_object(value));
    let is_valid = tool.iter().all(|(key, value)| match key.as_str() {
        "title" | "description" => value.is_string(),
        "execution" | "_meta" => value.is_object(),
        "icons" => value.is_array(),
        "annotations" => value.as_object().is_some_and(|hints| {
            hints.iter().all(|(key, hint)| hint.is_boolean() || !key.ends_with("Hint"))
        }),
        _ => true,
    });
    let schema = tool.get("inputSchema")?;
    let fits = schema.to_string().len() <= SCHEMA_BYTES_MAX;
    (is_valid && fits && describes_object(schema)).then_some(tool)
}

fn describes_object(schema: &Value) -> bool {
    schema["type"] == "object"
        && schema.get("properties").is_none_or(Value::is_object)
        && schema.get("required").is_none_or(Value::is_array)
}

#[cfg(test)]
mod tests {
    use homing_api::tools::{Tool, ToolHost};
    use homing_types::NodeId;

    use super::*;

    fn server(name: &str, key: u8) -> ToolServer {
        let host = ToolHost::new(NodeId([key; 32]), name.to_owned());
        ToolServer::new(name.to_owned(), crate::names::default_service(), vec![host])
    }

    /// Only the first server has a tool.
    fn next(earlier: &Directory, servers: Vec<ToolServer>) -> Directory {
        let (mut list, mut tool) = (ToolList::default(), Tool::default());
        tool.server.clone_from(&servers[0].server);
        tool.definition =
            json!({ "name": "add", "inputSchema": { "type": "object" } }).as_object().cloned();
        (list.tools, list.servers) = (vec![tool], servers);
        earlier.next(list, Capacity::new(40, None, true).unwrap(), &mut Handles::default())
    }

    #[test]
    fn replicas_keep_their_names_while_another_starts_and_no_call_goes_to_that_one() {
        let mut directory = next(&Directory::default(), vec![server("tag:gpu.lab", 1)]);
        let name = directory.tools.keys().next().unwrap().clone();
        let (known, mut starting) = (server("one.lab", 1), server("two.lab", 2));
        starting.error = Some(ApiError::new(Code::Timeout, "no answer yet"));
        for _ in 0..2 {
            directory = next(&directory, vec![known.clone(), starting.clone()]);
            assert_eq!(directory.tool_routes[&name].server, naming::route(&known));
        }
        assert!(!next(&directory, vec![known, server("two.lab", 2)]).tools.contains_key(&name));
    }

    #[test]
    fn an_error_names_the_member_and_not_its_address() {
        let directory = next(&Directory::default(), vec![server("one.lab", 1)]);
        let route = directory.tool_routes.values().next().unwrap();
        let error = ApiError::new(Code::PeerOffline, format!("{} is offline", route.server));
        assert_eq!(route.name_in(error).message, "one.lab is offline");
    }
}
