//! Reduces what a server offers to what one caller may use: its handshake, lists and subscriptions.
//!
//! Values that stay keep their text.

use std::collections::BTreeMap;

use homing_api::json_size::has_too_many_values;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::View;
use super::strict::Message;
use crate::observe::Seen;

/// The members of a result that make it an offer, as they are written.
pub(super) const KEYS: [&str; 3] = ["\"tools\"", "\"capabilities\"", "\"tasks\""];
/// The capabilities that a rule for tools leaves usable.
const CAPABILITIES: [&str; 4] = ["tools", "logging", "tasks", "extensions"];
/// Other extensions have methods of their own, or need resources.
const TASKS_EXTENSION: &str = "io.modelcontextprotocol/tasks";

type Object = BTreeMap<String, Box<RawValue>>;

/// Returns the response to a request for a list, under `key`, of which the caller may see nothing.
pub fn empty_list(request: &Message<'_>, key: &str) -> Option<String> {
    let mut result = json!({ key: [] });
    if request.seen.version.is_some() {
        // MCP 2026-07-28 requires these.
        result["resultType"] = "complete".into();
        result["ttlMs"] = 0.into();
        result["cacheScope"] = "private".into();
    }
    Some(json!({ "jsonrpc": "2.0", "id": request.id.as_ref()?, "result": result }).to_string())
}

/// Returns a subscription that asks only for changes of tools and of the caller's own tasks.
/// It is rebuilt, so that no other spelling of a filter reaches the server.
pub fn narrowed_subscription(request: &Message<'_>, view: &dyn View) -> String {
    let asked = request.params.get("notifications").map_or("", RawValue::get);
    let asked = if has_too_many_values(asked.as_bytes()) { "" } else { asked };
    let asked: Value = serde_json::from_str(asked).unwrap_or_default();
    let mut filter = json!({});
    if request.seen.follows_tools {
        filter["toolsListChanged"] = true.into();
    }
    if let Some(tasks) = asked["taskIds"].as_array() {
        let ids = tasks.iter().filter_map(Value::as_str);
        filter["taskIds"] = ids.filter(|id| view.shows_task(id)).collect();
    }
    let mut params = Object::from([("notifications".to_owned(), raw(&filter))]);
    params.extend(request.params.get("_meta").map(|meta| ("_meta".to_owned(), meta.to_owned())));
    let id = raw(&request.id);
    let method = raw(&request.method);
    format!(r#"{{"jsonrpc":"2.0","id":{id},"method":{method},"params":{}}}"#, raw(&params))
}

/// Returns whether a server's notification is about something that the caller may not use.
pub(super) fn is_hidden(seen: &Seen, view: &dyn View) -> bool {
    let subject = seen.method.as_deref().and_then(|name| name.strip_prefix("notifications/"));
    subject.is_some_and(|it| it.starts_with("resources/") || it.starts_with("prompts/"))
        && !view.shows_rest()
}

/// Returns a response as the caller may see it, or `None` if it stays as it is.
pub(super) fn narrowed_response(response: &str, view: &dyn View) -> Option<String> {
    #[derive(Deserialize)]
    struct Tool {
        name: String,
    }
    #[derive(Deserialize)]
    struct Task {
        #[serde(rename = "taskId")]
        id: String,
    }

    // An item that cannot be read is hidden too.
    let shows_tool =
        |it: &str| serde_json::from_str(it).is_ok_and(|it: Tool| view.shows_tool(&it.name));
    let shows_task =
        |it: &str| serde_json::from_str(it).is_ok_and(|it: Task| view.shows_task(&it.id));

    let mut envelope: Object = serde_json::from_str(response).ok()?;
    let mut is_offer = false;
    edit(&mut envelope, "result", &mut |result| {
        is_offer |= retain(result, "tools", &shows_tool);
        is_offer |= !view.shows_rest() && retain(result, "tasks", &shows_task);
        is_offer |= edit(result, "capabilities", &mut |all| narrow_capabilities(all, view));

        // The offer is this caller's own, even a page that lost nothing, so no cache may share it.
        // Clients take a lifetime without a scope for public (MCP 2026-07-28).
        if result.contains_key("cacheScope") || result.contains_key("ttlMs") {
            result.insert("cacheScope".to_owned(), raw(&"private"));
        }

        // The server cannot know when a rule will change, and not every client listens for that.
        if let Some(lifetime) = result.get_mut("ttlMs") {
            *lifetime = raw(&0);
        }
    });

    is_offer.then(|| raw(&envelope).to_string())
}

fn narrow_capabilities(capabilities: &mut Object, view: &dyn View) {
    edit(capabilities, "tools", &mut |tools| {
        tools.insert("listChanged".to_owned(), raw(&true));
    });
    if !view.shows_rest() {
        capabilities.retain(|name, _| CAPABILITIES.contains(&name.as_str()));
        edit(capabilities, "extensions", &mut |all| all.retain(|name, _| name == TASKS_EXTENSION));
    }
}

/// Changes the object under `key`, and returns whether there is one.
fn edit(parent: &mut Object, key: &str, change: &mut dyn FnMut(&mut Object)) -> bool {
    let Some(value) = parent.get_mut(key) else { return false };
    let Ok(mut object) = serde_json::from_str(value.get()) else { return false };
    change(&mut object);
    *value = raw(&object);
    true
}

/// Filters the array under `key`, and returns whether there is one.
fn retain(parent: &mut Object, key: &str, shows: &dyn Fn(&str) -> bool) -> bool {
    let Some(value) = parent.get_mut(key) else { return false };
    let Ok(mut items) = serde_json::from_str::<Vec<&RawValue>>(value.get()) else { return false };
    items.retain(|item| shows(item.get()));
    *value = raw(&items);
    true
}

fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("all keys are strings")
}
