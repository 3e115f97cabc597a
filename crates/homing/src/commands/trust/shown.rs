//! Remembers which requests a reader has seen, so that a later approval names their terms.
//!
//! Each reader has a memory of its own: the command line in the home directory, and `mcp serve` in
//! its process. The daemon compares the terms.

use homing_api::documents::{ApproveRequest, Pending, TrustEntry};
use homing_api::trust::TrustState;
use homing_api::{ApiError, Client, Code};
use homing_home::home::Home;
use homing_types::{Name, NodeId};
use serde::{Deserialize, Serialize};

use crate::output;

const FILE: &str = "shown.json";

/// The latest request of each peer that was shown and is not decided.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shown(Vec<Request>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Request {
    peer: NodeId,
    name: Option<Name>,
    terms: String,
    /// The sequence of our statement at the time. Any decision, wherever it is made, changes it.
    ours: Option<u64>,
}

impl Request {
    fn is_undecided(&self, entry: &TrustEntry) -> bool {
        entry.peer.node_id == self.peer && our_sequence(entry) == self.ours
    }
}

fn our_sequence(entry: &TrustEntry) -> Option<u64> {
    entry.ours.as_ref().map(|ours| ours.sequence)
}

impl Shown {
    pub(super) fn read(home: &Home) -> Self {
        let json = std::fs::read(home.dir().join(FILE)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    pub(super) fn write(&self, home: &Home) {
        let json = serde_json::to_vec(self).expect("our types serialise");
        if *self != Self::read(home)
            && let Err(error) = homing_home::config::replace_file(&home.dir().join(FILE), &json)
        {
            output::inform(&format!(
                "warning: cannot remember these requests, so approve them with --terms: {error}"
            ));
        }
    }

    /// Fetches the pending requests, which the caller has to show.
    pub(crate) async fn list(&mut self, client: &Client) -> Result<Pending, ApiError> {
        let pending = client.pending().await?;
        let entries = client.trust_list().await?.entries;
        // A withdrawn request is kept, because a wider one may follow it. Expired trust is renewed
        // without any request.
        self.0.retain(|shown| {
            entries.iter().any(|e| shown.is_undecided(e) && e.trust.state != TrustState::Expired)
        });
        for request in &pending.requests {
            let peer = request.peer.node_id;
            let entry = entries.iter().find(|entry| entry.peer.node_id == peer);
            self.0.retain(|shown| shown.peer != peer);
            self.0.extend(request.standing.terms.as_ref().map(|terms| Request {
                peer,
                name: request.peer.name.clone(),
                terms: terms.id.clone(),
                ours: entry.and_then(our_sequence),
            }));
        }
        Ok(pending)
    }

    /// Makes an approval name the terms that were shown for its peer, if any were.
    pub(crate) async fn bind(
        &self,
        client: &Client,
        request: &mut ApproveRequest,
    ) -> Result<(), ApiError> {
        if self.0.is_empty() || request.terms.is_some() {
            return Ok(());
        }

        let given = request.peer.as_str();
        let entry = match client.trust_show(given).await {
            Ok(found) => Some(found.entry),
            // The approval explains these better.
            Err(error) if matches!(error.code, Code::NotFound | Code::AmbiguousName) => None,
            Err(error) => return Err(error),
        };

        let has_options = request.services.is_some()
            || request.lifetime_s.is_some()
            || request.require.is_some()
            || request.limits.is_some();
        let shown = match &entry {
            // This changes a grant, and takes nothing from a request.
            Some(entry) if has_options && entry.trust.state == TrustState::Mutual => None,
            Some(entry) if self.0.iter().any(|shown| shown.peer == entry.peer.node_id) => {
                self.0.iter().find(|shown| shown.is_undecided(entry))
            }
            // Another identity may have taken the name since.
            _ => self.0.iter().find(|shown| {
                shown.name.as_ref().is_some_and(|name| name.as_str().eq_ignore_ascii_case(given))
            }),
        };
        request.terms = shown.map(|shown| shown.terms.clone());
        Ok(())
    }
}
