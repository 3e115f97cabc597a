//! Links the two halves of MCP's old HTTP+SSE transport.
//!
//! There, the first event of a GET announces the URL for POSTs, and all responses travel on that
//! event stream. So do refusals, and the calls wait there for their outcome.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use homing_mcp::endpoint::EndpointReader;
use homing_types::NodeId;
use hyper::Uri;
use hyper::body::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use url::{Position, Url};

use super::dialogue::Dialogue;

/// An open event stream.
pub(super) struct Feed {
    /// The path at which it was opened.
    path: String,
    pub(super) dialogue: Arc<Dialogue>,
    /// Events to insert into it.
    pub(super) answers: mpsc::Sender<Bytes>,
}

/// The feeds of one service, by peer and announced URL. Each is owned by its response.
#[derive(Default)]
pub(super) struct Feeds(Mutex<BTreeMap<(NodeId, String), Weak<Feed>>>);

impl Feeds {
    /// Returns the feed that announced `uri` to `peer`.
    pub(super) fn find(&self, peer: NodeId, uri: &Uri) -> Option<Arc<Feed>> {
        let feeds = self.0.lock();
        if feeds.is_empty() {
            return None;
        }
        feeds.get(&(peer, uri.path_and_query()?.as_str().to_owned()))?.upgrade()
    }

    /// Lists the paths of the feeds to which a request may belong. Servers accept many spellings of
    /// an announced URL, so one that matches none may belong to any of the peer's.
    pub(super) fn paths(&self, peer: NodeId, uri: &Uri) -> Vec<String> {
        if let Some(feed) = self.find(peer, uri) {
            return vec![feed.path.clone()];
        }
        let feeds = self.0.lock();
        let own = feeds.range((peer, String::new())..).take_while(|((owner, _), _)| *owner == peer);
        own.filter_map(|(_, feed)| Some(feed.upgrade()?.path.clone())).collect()
    }

    /// Returns a watcher for the event stream at `uri`. It reads only the first event.
    pub(super) fn watcher(
        self: Arc<Self>,
        peer: NodeId,
        uri: Uri,
        dialogue: Arc<Dialogue>,
        answers: mpsc::Sender<Bytes>,
    ) -> impl FnMut(&[u8]) + Send + Unpin + 'static {
        let feed = Arc::new(Feed { path: uri.path().to_owned(), dialogue, answers });
        let mut reader = EndpointReader::default();
        move |bytes: &[u8]| {
            let Some(endpoint) = reader.push(bytes).and_then(|url| resolve(&uri, &url)) else {
                return;
            };
            let mut feeds = self.0.lock();
            feeds.retain(|_, feed| feed.strong_count() > 0);
            feeds.insert((peer, endpoint), Arc::downgrade(&feed));
            if let Some(trial) = &feed.dialogue.trial {
                trial.on_session();
            }
        }
    }
}

/// Returns the path and query that a client requests for an announced URL.
fn resolve(stream: &Uri, announced: &str) -> Option<String> {
    let base = Url::parse(&format!("http://localhost{}", stream.path())).ok()?;
    Some(base.join(announced).ok()?[Position::BeforePath..Position::AfterQuery].to_owned())
}
