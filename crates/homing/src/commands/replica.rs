//! Says which member a command has reached, if it was given a tag in place of a peer.
//!
//! The daemon chooses the member. A command with state then calls it by its node ID.

use homing_api::Client;
use homing_api::peers::PeerSummary;
use homing_os::spelling::is_tag;

use crate::output;

/// Returns the member at the other end of a stream, if `peer` is a tag.
pub(crate) async fn behind(client: &Client, peer: &str, stream_id: u64) -> Option<PeerSummary> {
    if !is_tag(peer) {
        return None;
    }
    Some(client.stream_outcome(stream_id).await.ok()?.peer)
}

/// Names the member behind a stream on stderr, if `peer` is a tag.
pub(crate) async fn announce(client: &Client, peer: &str, stream_id: u64) {
    if let Some(member) = behind(client, peer, stream_id).await {
        output::inform(&note(peer, &member));
    }
}

/// Formats the line that says which member was chosen. Replicas may share a name.
pub(crate) fn note(tag: &str, member: &PeerSummary) -> String {
    format!("{tag}: using {}", label(member))
}

/// Formats a member's name and short node ID, which commands accept in place of the name.
pub(crate) fn label(member: &PeerSummary) -> String {
    let id = member.node_id.fmt_short();
    match &member.name {
        Some(name) => format!("{name} ({id})"),
        None => id,
    }
}
