//! What rules for tools need to know of MCP, without any I/O.
//!
//! ```text
//! client ──► strict: what does each message need? ──► server
//! client ◄── sieve: lists and handshakes (offers) ◄── server
//!        ◄── listeners: "your tools have changed"
//! ```
//! Not here: what a caller's rules are. Its host answers that, through a [`View`].

pub mod listeners;
pub(crate) mod members;
pub mod offers;
pub mod sieve;
pub mod sign_in;
pub mod strict;
#[cfg(test)]
mod tests;

use crate::observe::Seen;

/// Messages in a batch that is judged. A larger batch is refused.
const BATCH_MAX: usize = 256;

/// What a caller whose rules name tools may see of a server.
pub trait View {
    /// Returns whether the caller may call a tool.
    fn shows_tool(&self, name: &str) -> bool;
    /// Returns whether it may also use resources, prompts and all else.
    fn shows_rest(&self) -> bool;
    /// Returns whether a task came from its own call of a tool that it may still call.
    fn shows_task(&self, id: &str) -> bool;
}

/// Adds a message to those of one body or line, unless they fill a batch already.
pub fn keep(all: &mut Vec<Seen>, seen: Seen) {
    if all.len() < BATCH_MAX {
        all.push(seen);
    }
}

/// Joins messages to a batch. Without `is_array`, there is just one.
pub fn joined(messages: &[impl AsRef<str>], is_array: bool) -> String {
    let all = messages.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join(",");
    if is_array { format!("[{all}]") } else { all }
}

/// Adds responses to those in a JSON body.
pub fn merged(body: &str, mut responses: Vec<String>) -> String {
    let body = body.trim();
    let theirs = body.strip_circumfix('[', ']').unwrap_or(body);
    if !theirs.trim().is_empty() {
        responses.insert(0, theirs.to_owned());
    }
    joined(&responses, true)
}

/// Returns one event for each message.
pub fn events(messages: &[String]) -> String {
    messages.iter().flat_map(|line| ["event: message\ndata: ", line.as_str(), "\n\n"]).collect()
}
