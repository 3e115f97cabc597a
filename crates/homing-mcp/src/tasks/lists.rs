//! Reduces a list of tasks in JSON to those of one caller.

use serde_json::Value;

use super::json::{edited, items, members, scalar};
use super::screen::{Caller, Unreadable};
use crate::rules::joined;

/// A batch, a response, its result, and a task in that.
const DEPTH_MAX: usize = 3;

/// Narrows a page, a bare array of tasks, or responses with either as their result.
pub(super) fn narrowed(
    json: &str,
    caller: &dyn Caller,
    depth: usize,
) -> Result<String, Unreadable> {
    if depth < DEPTH_MAX && json.starts_with('[') {
        let shown = shown(json, caller)?.into_iter().map(|it| narrowed(it, caller, depth + 1));
        return Ok(joined(&shown.collect::<Result<Vec<_>, _>>()?, true));
    }
    if depth >= DEPTH_MAX || !json.starts_with('{') {
        return Ok(json.to_owned());
    }
    let members = members(json)?;
    let tasks = members.iter().find(|(key, value)| key == "tasks" && value.starts_with('['));
    let tasks = tasks.map(|(_, all)| shown(all, caller)).transpose()?;
    let mut edits = Vec::new();
    for (key, value) in members {
        let new = match (key.as_str(), &tasks) {
            ("result", _) => narrowed(value, caller, depth + 1)?,
            ("tasks", Some(tasks)) => joined(tasks, true),
            ("totalsize", Some(tasks)) => tasks.len().to_string(),
            ("nextcursor" | "nextpagetoken", Some(_)) if !scalar(value)?.is_empty() => {
                Value::from(caller.seal(&scalar(value)?)).to_string()
            }
            _ => continue,
        };
        edits.push((value, new));
    }
    Ok(edited(json, &edits))
}

/// Returns the items of an array that are the caller's tasks, or not tasks of MCP or A2A at all.
fn shown<'a>(array: &'a str, caller: &dyn Caller) -> Result<Vec<&'a str>, Unreadable> {
    let mut shown = Vec::new();
    for item in items(array)? {
        if task_of(item)?.is_none_or(|id| caller.is_listed(&id)) {
            shown.push(item);
        }
    }
    Ok(shown)
}

fn task_of(item: &str) -> Result<Option<String>, Unreadable> {
    if !item.starts_with('{') {
        return Ok(None);
    }
    let members = members(item)?;
    let get = |wanted: &str| members.iter().find(|(key, _)| key == wanted).map(|(_, value)| *value);
    let is_a2a = get("contextid").is_some() || get("status").is_some_and(|it| it.starts_with('{'));
    get("id").filter(|_| is_a2a).or(get("taskid")).map(scalar).transpose()
}
