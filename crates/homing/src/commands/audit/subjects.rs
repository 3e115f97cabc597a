//! Resolves peer and reference names to the node IDs and IPNS names that the log contains.

use homing_api::{ApiError, Client, Code};

use crate::session::Session;

/// Returns the subject prefixes for `text`: itself, plus any that a running daemon resolves.
pub(super) async fn of(session: &Session, text: &str) -> Result<Vec<String>, ApiError> {
    let mut subjects = vec![text.to_owned()];
    match named(session.client()?, text).await {
        Ok(named) => subjects.extend(named),
        Err(error) if error.code == Code::DaemonNotRunning => {}
        Err(error) => return Err(error),
    }
    Ok(subjects)
}

/// Returns whether `subject` starts with one of the prefixes.
pub(super) fn holds(subjects: &[String], subject: &str) -> bool {
    subjects.iter().any(|begin| subject.starts_with(begin.as_str()))
}

async fn named(client: &Client, text: &str) -> Result<Vec<String>, ApiError> {
    let mut found = Vec::new();
    let own = client.info().await?;
    if own.name.as_ref().is_some_and(|name| name.as_str() == text) {
        found.push(own.node_id.to_string());
    }
    let peers = client.list_trust().await?.entries.into_iter().map(|entry| entry.peer);
    let matching =
        peers.filter(|peer| peer.name.as_ref().is_some_and(|name| name.as_str() == text));
    found.extend(matching.map(|peer| peer.node_id.to_string()));
    if text.parse::<homing_base::NodeId>().is_err() {
        let peers =
            client.peer_status(Some(text)).await.into_iter().flat_map(|status| status.peers);
        found.extend(peers.map(|status| status.peer.node_id.to_string()));
    }
    let references = client.references().await?.references;
    let matching = references.into_iter().filter(|r| r.own && r.reference == text);
    found.extend(matching.filter_map(|reference| reference.ipns));
    Ok(found)
}
