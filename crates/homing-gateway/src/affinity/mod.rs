//! Keeps an MCP session, or an A2A task or context, with the member of a tag that began it.
//!
//! | | learnt from | recognised by |
//! |---|---|---|
//! | MCP | `Mcp-Session-Id` in a response | that header |
//! | MCP over HTTP+SSE | the `endpoint` event that opens a stream | a `POST` to that URL |
//! | A2A | the IDs in the response to a message | IDs in a JSON body, `/tasks/ID`, `?contextId=` |
//!
//! Responses are read as they pass, and are never held back.

mod scan;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use homing_api::sse::SseDecoder;
use homing_base::NodeId;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderName};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use scan::{Ids, Scanner};

use crate::limits::{AFFINITIES_MAX, ID_BYTES_MAX, READ_AHEAD_MAX};
use crate::replay::Replay;
use crate::target::{Peer, Target};

const SESSION: HeaderName = HeaderName::from_static("mcp-session-id");
/// The JSON-RPC methods of A2A 0.3 and 1.0 that can begin a task or context.
const MESSAGE_METHODS: [&[u8]; 4] =
    [b"message/send", b"message/stream", b"SendMessage", b"SendStreamingMessage"];
/// The last segments of the paths that do so in the REST binding.
const MESSAGE_ROUTES: [&[u8]; 2] = [b"message:send", b"message:stream"];
/// A longer first event is not an endpoint.
const ENDPOINT_BYTES_MAX: usize = 4_096;

/// The member for each ID, which is stored as a keyed hash so that all entries have one size.
#[derive(Default)]
pub(crate) struct Affinities {
    hasher: RandomState,
    /// The entries used since the last turnover, and those used before it.
    generations: Mutex<[HashMap<u64, NodeId>; 2]>,
}

/// What an ID names. If a request has several, the first kind that is known decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Session,
    Endpoint,
    Task,
    Context,
}

/// The IDs of one service of one tag.
struct Table {
    affinities: Arc<Affinities>,
    target: u64,
}

/// What one request continues or may begin.
pub(crate) struct Conversation {
    table: Table,
    keys: Vec<(Kind, u64)>,
    method: Method,
    is_message: bool,
}

/// The member that a request must go to.
#[derive(Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) member: NodeId,
    /// Whether it holds an MCP session, rather than an A2A task or context.
    pub(crate) holds_session: bool,
}

/// Learns IDs from a response body.
pub(crate) struct Watcher {
    table: Table,
    member: NodeId,
    sought: Sought,
}

enum Sought {
    Tasks(Scanner),
    Endpoint(Box<SseDecoder>),
    /// The first event has passed. If it was an endpoint, this is its key.
    Nothing(Option<u64>),
}

impl Affinities {
    fn member(&self, key: u64) -> Option<NodeId> {
        let member = self.generations.lock().iter().find_map(|known| known.get(&key).copied())?;
        self.bind(key, member);
        Some(member)
    }

    fn bind(&self, key: u64, member: NodeId) {
        let mut generations = self.generations.lock();
        let [recent, older] = &mut *generations;
        recent.insert(key, member);
        if recent.len() >= AFFINITIES_MAX / 2 {
            *older = std::mem::take(recent);
        }
    }

    fn forget(&self, key: u64) {
        for known in self.generations.lock().iter_mut() {
            known.remove(&key);
        }
    }
}

impl Table {
    fn key(&self, kind: Kind, id: &[u8]) -> u64 {
        self.affinities.hasher.hash_one((self.target, kind, &id[..id.len().min(ID_BYTES_MAX)]))
    }

    fn bind(&self, kind: Kind, id: &[u8], member: NodeId) -> u64 {
        let key = self.key(kind, id);
        self.affinities.bind(key, member);
        key
    }
}

impl Conversation {
    /// Finds the IDs in a request, reading the start of its body if that is JSON.
    pub(crate) async fn read(
        affinities: &Arc<Affinities>,
        target: &Target,
        head: &mut Parts,
        body: &Replay,
    ) -> Self {
        // With and without the name of the fleet, it is the same service.
        let tag = if let Peer::Tag(tag) = &target.peer { Some(&tag.tag) } else { None };
        let target = affinities.hasher.hash_one((tag, &target.service));
        let table = Table { affinities: affinities.clone(), target };
        let mut found =
            Self { table, keys: Vec::new(), method: head.method.clone(), is_message: false };
        if let Some(session) = head.headers.get(SESSION) {
            found.add(Kind::Session, session.as_bytes());
            return found;
        }
        found.read_uri(&head.uri);
        let is_json = |media: &str| media == "application/json" || media.ends_with("+json");
        if head.method == Method::POST && is_json(&media_type(&head.headers)) {
            found.read_body(body).await;
        }
        if found.is_message {
            // The IDs could not be read in a compressed response.
            head.headers.remove(ACCEPT_ENCODING);
        }
        found.keys.sort_unstable();
        found
    }

    fn read_uri(&mut self, uri: &Uri) {
        let decoded = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
        if self.method == Method::POST {
            self.add(Kind::Endpoint, &decoded(endpoint_id(uri.path(), uri.query())));
            let route = decoded(uri.path().rsplit('/').next().unwrap_or_default());
            self.is_message = MESSAGE_ROUTES.contains(&route.as_slice());
        }
        if let Some((_, rest)) = uri.path().rsplit_once("/tasks/") {
            let task = decoded(rest.split('/').next().unwrap_or_default());
            let bare = task.strip_suffix(b":cancel").or(task.strip_suffix(b":subscribe"));
            self.add(Kind::Task, bare.unwrap_or(&task));
        }
        for pair in uri.query().unwrap_or_default().split('&') {
            if let Some(("contextId" | "context_id", context)) = pair.split_once('=') {
                self.add(Kind::Context, &decoded(context));
            }
        }
    }

    async fn read_body(&mut self, body: &Replay) {
        let mut scanner = Scanner::default();
        let reading = async {
            while let Some(data) = body.read_ahead().await {
                scanner.push(&data, |ids| self.add_ids(ids));
                if !scanner.is_in_object() {
                    break;
                }
            }
        };
        let _ = tokio::time::timeout(READ_AHEAD_MAX, reading).await;
        scanner.unfinished().for_each(|ids| self.add_ids(ids));
    }

    fn add_ids(&mut self, ids: Ids) {
        self.is_message |= ids.method.is_some_and(|name| MESSAGE_METHODS.contains(&&name[..]));
        // The outermost `id` is that of the JSON-RPC call.
        if let Some(task) = ids.task.or(ids.id.filter(|_| ids.is_nested)) {
            self.add(Kind::Task, &task);
        }
        if let Some(context) = ids.context {
            self.add(Kind::Context, &context);
        }
    }

    fn add(&mut self, kind: Kind, id: &[u8]) {
        self.keys.push((kind, self.table.key(kind, id)));
    }

    /// Returns the member that began what the request continues.
    pub(crate) fn owner(&self) -> Option<Owner> {
        self.keys.iter().find_map(|(kind, key)| {
            let holds_session = matches!(kind, Kind::Session | Kind::Endpoint);
            Some(Owner { member: self.table.affinities.member(*key)?, holds_session })
        })
    }

    /// Learns from the head of a response, and returns a reader for its body if that may say more.
    pub(crate) fn on_response(
        self,
        member: NodeId,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<Watcher> {
        let Self { table, keys, method, is_message } = self;
        if !status.is_success() {
            return None;
        }
        if let Some(session) = headers.get(SESSION) {
            table.bind(Kind::Session, session.as_bytes(), member);
        }
        let sought = match keys[..] {
            [(Kind::Session, key)] if method == Method::DELETE => {
                table.affinities.forget(key);
                return None;
            }
            // The session may be older than this gateway.
            [(Kind::Session, key)] => {
                table.affinities.bind(key, member);
                return None;
            }
            _ if is_message => Sought::Tasks(Scanner::default()),
            _ if method == Method::GET && media_type(headers) == "text/event-stream" => {
                Sought::Endpoint(Box::new(SseDecoder::with_limit(ENDPOINT_BYTES_MAX)))
            }
            _ => return None,
        };
        Some(Watcher { table, member, sought })
    }
}

impl Watcher {
    /// Reads the next piece of the body.
    pub(crate) fn push(&mut self, data: &[u8]) {
        let (table, member) = (&self.table, self.member);
        match &mut self.sought {
            Sought::Tasks(scanner) => scanner.push(data, |ids| {
                // Of the objects with an `id`, only a task also has a context.
                if let Some(task) = ids.task.or(ids.id.filter(|_| ids.context.is_some())) {
                    table.bind(Kind::Task, &task, member);
                }
                if let Some(context) = ids.context {
                    table.bind(Kind::Context, &context, member);
                }
            }),
            Sought::Endpoint(events) => {
                let (fits, first) = (events.push(data).is_ok(), events.poll_event());
                if fits && first.is_none() {
                    return;
                }
                let key = first.filter(|event| event.event == "endpoint").map(|event| {
                    let url = event.data.trim();
                    let (path, query) = url.split_once('?').unzip();
                    let id = percent_decode_str(endpoint_id(path.unwrap_or(url), query));
                    table.bind(Kind::Endpoint, &id.collect::<Vec<u8>>(), member)
                });
                self.sought = Sought::Nothing(key);
            }
            Sought::Nothing(_) => {}
        }
    }
}

impl Drop for Watcher {
    /// An HTTP+SSE session ends with its stream.
    fn drop(&mut self) {
        if let Sought::Nothing(Some(key)) = self.sought {
            self.table.affinities.forget(key);
        }
    }
}

/// Returns the part of an endpoint's URL that is the same however the client resolves it.
fn endpoint_id<'a>(path: &'a str, query: Option<&'a str>) -> &'a str {
    query.or(path.rsplit('/').find(|segment| !segment.is_empty())).unwrap_or_default()
}

fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value.and_then(|value| value.split(';').next()).unwrap_or_default().trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_keeps_what_is_in_use() {
        let (affinities, member) = (Affinities::default(), NodeId([1; 32]));
        for key in 0..=AFFINITIES_MAX as u64 + 100 {
            affinities.bind(key, member);
            if key % 10_000 == 0 {
                assert_eq!(affinities.member(0), Some(member));
            }
        }
        assert_eq!((affinities.member(0), affinities.member(1)), (Some(member), None));
        assert!(affinities.generations.lock().iter().all(|half| half.len() <= AFFINITIES_MAX / 2));
    }
}
