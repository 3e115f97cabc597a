//! The names under which the entry lists tools and prompts.
//!
//! ```text
//! box_research_fs__read_file      a member's, if that fits
//! box_fs_k3vq7a2mxe_read_file     any other, cut to fit
//! ```
//! Users approve tools by name, so a name depends on nothing but its server and its tool. Labels
//! have no underscore, which makes the first form unambiguous. The second never has two in a row.

use data_encoding::BASE32_NOPAD;
use homing_api::tools::ToolServer;
use homing_base::Address;
use sha2::{Digest, Sha256};

use crate::names;

/// 50 bits, so that nobody can search for a tool whose name is that of another server's.
const DIGEST_CHARS: usize = 10;
/// What a long tool name leaves to the name of its server.
const LABEL_CHARS_MIN: usize = 8;

/// Returns the name by which a server is called. Outside a fleet, anyone can claim a peer's name.
pub(super) fn route(server: &ToolServer) -> String {
    match server.hosts.first().filter(|host| host.fleet.is_none()) {
        Some(host) => names::of(&Address::of(&host.node_id), &server.service),
        None => server.server.clone(),
    }
}

pub(super) fn name(server: &ToolServer, item: &str, length: usize) -> String {
    let route = route(server);
    let plain = format!("{}__{item}", route.replace(['.', '/'], "_"));
    // Tags and addresses have a colon. Some models need a letter first.
    if plain.len() <= length && plain.chars().all(is_allowed) && starts_with_letter(&plain) {
        return plain;
    }
    let digest = BASE32_NOPAD.encode(&Sha256::digest(format!("{route}\0{item}")));
    let digest = digest[..DIGEST_CHARS].to_ascii_lowercase();
    let room = length - DIGEST_CHARS - 2;
    let item = words(item, room - LABEL_CHARS_MIN);
    words(&format!("{}_{digest}_{item}", label(server, room - item.len())), length)
}

/// Shortens a server's name. Its service says most about the tools.
fn label(server: &ToolServer, length: usize) -> String {
    let peer = server.server.trim_start_matches("tag:").split(['.', '/']).next();
    let mut label = names::of(&peer.unwrap_or_default(), &server.service);
    if label.len() > length && server.service.as_str() != names::SERVICE {
        label = server.service.to_string();
    }
    if !starts_with_letter(&label) {
        label.insert(0, 'x');
    }
    words(&label, length)
}

/// Joins the words of a text with single underscores.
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
        let mut host = ToolHost::new(id, peer.to_owned());
        host.fleet = peer.split_once('.').map(|(_, fleet)| fleet.parse().unwrap());
        ToolServer::new(name.to_owned(), service.parse().unwrap(), vec![host])
    }

    #[test]
    fn names_are_pinned_because_approvals_refer_to_them() {
        assert_eq!(name(&server("box.lab/fs", 1), "read_file", 51), "box_lab_fs__read_file");
        assert_eq!(
            name(&server("tag:gpu.lab/fs", 1), "read.file", 51),
            "gpu_fs_ytefq6gilc_read_file"
        );
    }

    #[test]
    fn no_two_tools_share_a_name_and_every_name_fits() {
        let long = "a".repeat(60);
        let far = format!("{long}.b/{}", &long[..20]);
        let servers =
            ["a", "a", "a/b", "a.b", "a.b/c", "a-b.c", "tag:a.b", "tag.a/b", "1a.b", &far];
        let longer = format!("{long}b");
        let tools = ["c", "_c", "c__c", "c.c", "c_c", "c c", "ü", "é", &long, &longer];
        for length in 32..=128 {
            let mut seen = BTreeSet::new();
            for (key, spelled) in (1..).zip(servers) {
                for tool in tools {
                    let name = name(&server(spelled, key), tool, length);
                    assert!(name.len() <= length && name.chars().all(is_allowed), "{name}");
                    assert!(starts_with_letter(&name) && seen.insert(name), "{spelled} {tool}");
                }
            }
        }
    }
}
