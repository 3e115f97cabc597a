//! The types and descriptions of path, query and header parameters.

use serde_json::{Value, json};

use crate::operations::Kind;
use crate::{Operation, UPGRADE_LISTENER, UPGRADE_PROTOCOL, UPGRADE_SOCKET};

pub(super) fn of(operation: &Operation) -> Vec<Value> {
    let in_path = operation.path.split('/').filter(|part| part.starts_with('{'));
    let headers: &[&str] =
        if operation.kind == Kind::Upgrade { &["Connection", "Upgrade"] } else { &[] };
    let parameter = |place: &str, written: &str| {
        let name = written.trim_matches(['{', '}', '[', ']']);
        let (schema, description) = meaning(operation.path, name);
        json!({
            "name": name, "in": place, "required": !written.starts_with('['),
            "description": description, "schema": schema,
        })
    };
    in_path
        .map(|name| parameter("path", name))
        .chain(operation.query.iter().map(|name| parameter("query", name)))
        .chain(headers.iter().map(|name| parameter("header", name)))
        .collect()
}

fn meaning(path: &str, name: &str) -> (Value, &'static str) {
    let text = json!({"type": "string"});
    let number = json!({"type": "integer", "format": "uint64", "minimum": 0});
    let one_of = |values: &[&str]| json!({"type": "string", "enum": values});
    match name {
        "Connection" => (one_of(&["Upgrade"]), "Requests the upgrade."),
        "Upgrade" if path == crate::operations::CONNECT => (
            one_of(&[UPGRADE_PROTOCOL, UPGRADE_SOCKET, UPGRADE_LISTENER]),
            "How the stream is carried.",
        ),
        "Upgrade" => (one_of(&[UPGRADE_PROTOCOL, UPGRADE_SOCKET]), "How the stream is carried."),
        "before" => (number, "Selects calls with a lower ID."),
        "brief" => (json!({"type": "boolean"}), "Asks no relay, and counts no members."),
        "cause" => (text, "The name of a reset code (`spec/19-stream-errors.md`)."),
        "denied" => (json!({"type": "boolean"}), "Selects calls that were denied or limited."),
        "direction" => (one_of(&["in", "out"]), "Selects calls that were received, or made."),
        "failed" => (json!({"type": "boolean"}), "Selects failed calls; with `denied`, both."),
        "drain_ms" => (number, "How long open streams may outlast the hold, at most 600,000 ms."),
        "filter" => (text, "The name of a property of `AgentCounts`, or `online`."),
        "fleet" if path == "/v1/agents" => {
            (text, "Selects the members of the fleet with this name.")
        }
        "fleet" => (text, "The fleet's name or ID."),
        "from" => (text, "Selects one sender by name, address or node ID."),
        "group" => (text, "Shares the service with other callers that name the same group."),
        "id" if path.starts_with("/v1/streams/") => (number, "The stream's ID."),
        "id" if path.starts_with("/v1/calls/") => (number, "The call's ID."),
        "id" => (text, "The message's ID."),
        "index" => (number, "The entry's position in the log."),
        "kind" => (text, "Selects one kind of entry, such as `trust`."),
        "limit" => (number, "The maximum number of results."),
        "name" => (text, "The name of one of this agent's references."),
        "offset" => (number, "The number of results to skip."),
        "old" => (number, "The earlier number of entries."),
        "peer" => (text, "The name, address or node ID of the peer."),
        "q" => (text, "Part of a name, service, tag or fleet, or a prefix of an address or ID."),
        "shared_tasks" => (json!({"type": "boolean"}), "Lets callers use each other's tasks."),
        "reference" => (text, "The reference, as `NAME`, `AGENT/NAME` or an IPNS name."),
        "reverse" => (json!({"type": "boolean"}), "Lists the newest entries first."),
        "after_line" => (json!({"type": "integer"}), "Omits the lines up to this number."),
        "service" => (text, "The service's name or port."),
        "since" => (json!({"type": "string", "format": "date-time"}), "Omits older entries."),
        "sort" => (one_of(&["name", "rtt", "seen"]), "The order; by default, peers come first."),
        "start" => (number, "The index to start at, such as the previous page's `next`."),
        "subject" => (text, "A prefix of the subject, or the name of a peer or reference."),
        "tag" => (text, "Selects the agents with this tag."),
        "timeout_ms" => (number, "The timeout, at most 60,000 ms; defaults to 10,000."),
        "tool" => (text, "The name of an MCP tool."),
        "topic" => (text, "The topic's name."),
        "quick" => (json!({"type": "boolean"}), "Waits at most a second, and asks less often."),
        "window_s" => (number, "How far to look back, at most a day; defaults to an hour."),
        _ => panic!("add the parameter {name} of {path} to openapi/parameters.rs"),
    }
}
