//! Remembers which server a resource's URI or a task's ID belongs to.
//!
//! It passes unchanged, because tools mention it in their text too. Only if another server has
//! shown the same one does it become `homing:SERVER;ORIGINAL`.

use std::collections::{BTreeMap, BTreeSet};

use memchr::memmem;
use serde_json::value::RawValue;

use super::limits::{HANDLE_BYTES_MAX, HANDLES_MAX};
use crate::client::session::{RawObject, raw};

const SCHEME: &str = "homing:";
/// Where results and parameters have a URI. A path leads through arrays.
const URIS: [&[&str]; 8] = [
    &["uri"],
    &["uriTemplate"],
    &["contents", "uri"],
    &["content", "uri"],
    &["content", "resource", "uri"],
    &["result", "content", "uri"],
    &["messages", "content", "uri"],
    &["messages", "content", "resource", "uri"],
];
const TASK_IDS: [&[&str]; 4] = [
    &["taskId"],
    &["task", "taskId"],
    &["tasks", "taskId"],
    &["_meta", "io.modelcontextprotocol/related-task", "taskId"],
];

#[derive(Default)]
pub(super) struct Handles {
    pub(super) resources: Owners,
    pub(super) tasks: Owners,
}

#[derive(Default)]
pub(super) struct Owners {
    exact: BTreeMap<String, String>,
    /// By the part of a template before its first variable.
    prefixes: BTreeMap<String, String>,
    pub(super) servers: BTreeSet<String>,
}

impl Handles {
    /// Notes the handles in what `server` has sent, and marks those that are another's already.
    pub(super) fn show(&mut self, server: &str, object: &mut RawObject) {
        for path in URIS {
            let is_template = path == ["uriTemplate"];
            rewrite(object, path, &mut |uri| self.resources.claim(server, uri, is_template));
        }
        for path in TASK_IDS {
            rewrite(object, path, &mut |id| self.tasks.claim(server, id, false));
        }
    }
}

impl Owners {
    /// Returns the server of a handle, and the handle as that server knows it.
    pub(super) fn resolve(&self, shown: &str) -> Option<(String, String)> {
        let marked = shown.strip_prefix(SCHEME).and_then(|rest| rest.split_once(';'));
        let (server, original) = marked.or_else(|| Some((self.owner(shown)?, shown)))?;
        Some((server.to_owned(), original.to_owned()))
    }

    fn owner(&self, handle: &str) -> Option<&str> {
        let mut longest_first = self.prefixes.iter().rev();
        let by_template = || Some(longest_first.find(|it| handle.starts_with(it.0.as_str()))?.1);
        self.exact.get(handle).or_else(by_template).map(String::as_str)
    }

    /// Returns what to show instead of a handle that cannot stand for itself.
    fn claim(&mut self, server: &str, handle: &str, is_template: bool) -> Option<String> {
        self.servers.insert(server.to_owned());
        let key = handle.split('{').next().filter(|_| is_template).unwrap_or(handle);
        let owner = self.owner(key);
        // A server must not pass its handle off as another's.
        let is_plain = !key.is_empty() && !key.starts_with(SCHEME);
        if is_plain && owner == Some(server) && !is_template {
            return None;
        }
        let is_free = owner.is_none_or(|owner| owner == server);
        let table = if is_template { &mut self.prefixes } else { &mut self.exact };
        if is_plain && is_free && key.len() <= HANDLE_BYTES_MAX && table.len() < HANDLES_MAX {
            table.insert(key.to_owned(), server.to_owned());
            return None;
        }
        Some(format!("{SCHEME}{server};{handle}"))
    }
}

type Change<'a> = dyn FnMut(&str) -> Option<String> + 'a;

/// Changes the strings at `path`, and returns whether it did. All other values keep their text.
fn rewrite(object: &mut RawObject, path: &[&str], change: &mut Change<'_>) -> bool {
    let Some(value) = object.get_mut(path[0]) else { return false };
    let rest = &path[1..];
    // Most results have no handle, and some are large.
    if let Some(key) = rest.last()
        && memmem::find(value.get().as_bytes(), format!("\"{key}\"").as_bytes()).is_none()
    {
        return false;
    }
    let Ok(mut items) = serde_json::from_str::<Vec<Box<RawValue>>>(value.get()) else {
        return rewrite_item(value, rest, change).is_some();
    };
    let changed = items.iter_mut().filter_map(|item| rewrite_item(item, rest, change)).count();
    if changed > 0 {
        *value = raw(&items);
    }
    changed > 0
}

fn rewrite_item(item: &mut Box<RawValue>, path: &[&str], change: &mut Change<'_>) -> Option<()> {
    *item = if path.is_empty() {
        raw(&change(&serde_json::from_str::<String>(item.get()).ok()?)?)
    } else {
        let mut inner: RawObject = serde_json::from_str(item.get()).ok()?;
        rewrite(&mut inner, path, change).then(|| raw(&inner))?
    };
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::entry::values::{member, object};

    #[test]
    fn every_link_leads_back_to_the_server_that_has_shown_it() {
        let mut handles = Handles::default();
        handles.show("b", &mut object(&json!({ "uriTemplate": "db://{table}" })));
        let mut shown = Vec::new();
        for server in ["a", "b", "tag:c/d", "a"] {
            for uri in ["file:///a;b", "db://users", "homing:b;file:///key", ""] {
                let mut result = object(&json!({ "content": [{ "text": "" }, { "uri": uri }] }));
                handles.show(server, &mut result);
                let content: Value = member(&result, "content").unwrap();
                shown.push((content[1]["uri"].as_str().unwrap().to_owned(), server, uri));
            }
        }
        assert_eq!([&shown[0].0, &shown[5].0], ["file:///a;b", "db://users"]);
        for (link, server, uri) in shown {
            assert_eq!(handles.resources.resolve(&link), Some((server.into(), uri.into())));
        }
    }
}
