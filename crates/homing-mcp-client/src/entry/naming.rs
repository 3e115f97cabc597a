//! The names under which the entry lists tools and prompts.
//!
//! ```text
//! box_fs_k3vq7a2mxe_read_file     the server for a reader, its digest, and the tool
//! ```
//! Users approve tools by name, so a name depends on nothing but its server and its tool. The digest
//! covers the agent's address, because the agent's name can pass to another.

use data_encoding::BASE32_NOPAD;
use homing_api::tools::ToolServer;
use homing_types::Address;
use sha2::{Digest, Sha256};

use super::capacity::Capacity;
use crate::names;

/// 50 bits, which makes it costly to search for a server with another's digest.
const SERVER_DIGEST_CHARS: usize = 10;
/// Enough to tell apart the tools of one server whose names had to be changed.
const ITEM_DIGEST_CHARS: usize = 6;
/// A server's name gets up to a third of the room.
const LABEL_SHARE: usize = 3;
/// What a long tool name leaves to it where names need not begin alike.
const LABEL_CHARS_MIN: usize = 3;

/// Returns the name by which a server is called: its tag, or else its agent's address.
pub(super) fn route(server: &ToolServer) -> String {
    match server.hosts.first().filter(|_| !server.server.starts_with("tag:")) {
        Some(host) => names::of(&Address::of(&host.node_id), &server.service),
        None => server.server.clone(),
    }
}

pub(super) fn name(server: &ToolServer, item: &str, capacity: Capacity) -> String {
    let room = capacity.name_length - SERVER_DIGEST_CHARS - 2;
    let fixed = capacity.same_prefix.then(|| label(server, room / LABEL_SHARE));
    let item_room = room - fixed.as_ref().map_or(LABEL_CHARS_MIN, String::len);
    let mut shown = words(item, item_room);
    if shown != item {
        let start = words(item, item_room - ITEM_DIGEST_CHARS - 1);
        shown = format!("{start}-{}", digest(item, ITEM_DIGEST_CHARS));
    }
    let label = fixed.unwrap_or_else(|| label(server, room - shown.len()));
    format!("{label}_{}_{shown}", digest(&route(server), SERVER_DIGEST_CHARS))
}

pub(super) fn is_of(server: &ToolServer, name: &str) -> bool {
    name.contains(&digest(&route(server), SERVER_DIGEST_CHARS))
}

fn digest(text: &str, length: usize) -> String {
    BASE32_NOPAD.encode(&Sha256::digest(text.as_bytes()))[..length].to_ascii_lowercase()
}

/// Shortens a server's name. Its service says most about the tools.
fn label(server: &ToolServer, length: usize) -> String {
    let peer = server.server.trim_start_matches("tag:").split(['.', '/']).next();
    let mut label = names::of(&peer.unwrap_or_default(), &server.service);
    if label.len() > length && server.service.as_str() != names::SERVICE {
        label = server.service.to_string();
    }
    // Some models need a letter first.
    if !starts_with_letter(&label) {
        label.insert(0, 'x');
    }
    words(&label, length)
}

/// Joins the words of a text with single underscores, since clients split names at double ones.
fn words(text: &str, length: usize) -> String {
    let words = text.split(|c: char| c == '_' || !is_allowed(c)).filter(|it| !it.is_empty());
    words.collect::<Vec<_>>().join("_").chars().take(length).collect()
}

fn is_allowed(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

fn starts_with_letter(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use homing_api::tools::ToolHost;

    use super::*;

    fn server(name: &str, key: u8) -> ToolServer {
        let (peer, service) = name.split_once('/').unwrap_or((name, "mcp"));
        let id = format!("{key:02x}").repeat(32).parse().unwrap();
        let host = ToolHost::new(id, peer.to_owned());
        ToolServer::new(name.to_owned(), service.parse().unwrap(), vec![host])
    }

    fn of(length: usize, same_prefix: bool) -> Capacity {
        Capacity::new(40, Some(length), same_prefix).unwrap()
    }

    #[test]
    fn names_are_pinned_because_approvals_refer_to_them() {
        let replicas = server("tag:gpu.lab/fs", 1);
        assert_eq!(name(&replicas, "read_file", of(45, false)), "gpu_fs_ajyiveazap_read_file");
        let long = "list-data-source-templates-all";
        assert_eq!(name(&replicas, long, of(45, false)), format!("fs_ajyiveazap_{long}"));
        assert!(
            name(&replicas, long, of(45, true)).starts_with("gpu_fs_ajyiveazap_list-data-source-")
        );
        assert_eq!(
            name(&replicas, "read.file", of(45, true)),
            "gpu_fs_ajyiveazap_read_file-3uzm35"
        );
    }

    #[test]
    fn no_two_tools_share_a_name_and_every_name_fits() {
        let long = "a".repeat(60);
        let far = format!("{long}.b/{}", &long[..20]);
        let servers =
            ["a.b", "a", "a/b", "a.b", "a.b/c", "a-b.c", "tag:a.b", "tag.a/b", "1a.b", &far];
        let longer = format!("{long}b");
        let tools = ["c", "_c", "c__c", "c.c", "c_c", "c c", "ü", "é", &long, &longer];
        for (length, same_prefix) in (32..=128).flat_map(|it| [(it, false), (it, true)]) {
            let mut seen = BTreeSet::new();
            for (key, spelled) in (1..).zip(servers) {
                for tool in tools {
                    let [name, short] = [tool, "c"]
                        .map(|it| name(&server(spelled, key), it, of(length, same_prefix)));
                    assert!(!same_prefix || name.starts_with(&short[..short.len() - 1]), "{name}");
                    assert!(name.len() <= length && name.chars().all(is_allowed), "{name}");
                    assert!(starts_with_letter(&name) && seen.insert(name), "{spelled} {tool}");
                }
            }
        }
    }
}
