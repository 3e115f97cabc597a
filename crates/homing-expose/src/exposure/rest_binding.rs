//! Learns from a server's card where it has A2A's REST binding.
//!
//! That binding lists tasks at `…/tasks`, and so does many an application on the same port. Only the
//! card tells them apart. The host reads it itself, since a caller need not fetch it first.

use std::time::Duration;

use homing_api::cards::CARD_BYTES_MAX;
use homing_mcp::card::CardText;
use homing_mcp::tasks::words_of_path;
use homing_types::Mono;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::header::HOST;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::card::WELL_KNOWN;
use super::context::StreamContext;
use super::limits::CONNECT_TIMEOUT;
use super::own_urls::Written;
use super::proxy::Proxy;
use super::roots::FilteredBody;

/// How long a card is relied on. The server behind a port can change.
const CARD_TTL: Duration = Duration::from_secs(10);

/// The words of each interface's path, or `None` for a server without a card.
type Interfaces = Option<Vec<Vec<String>>>;

/// What a server's card has said, and until when that holds.
#[derive(Default)]
pub(super) struct RestBinding(Mutex<(Interfaces, Mono)>);

impl RestBinding {
    /// Returns whether a path is certainly outside the binding.
    pub(super) async fn excludes(
        &self,
        path: &str,
        proxy: &Proxy,
        context: &StreamContext,
    ) -> bool {
        let now = context.host.agent.clock.mono();
        // The lock is held during the request, so that concurrent callers share it.
        let mut known = self.0.lock().await;
        if now >= known.1 {
            let read = timeout(CONNECT_TIMEOUT, interfaces(proxy, context)).await;
            // A server that is down now may have a card in a moment.
            let Ok(Ok(interfaces)) = read else { return false };
            *known = (interfaces, now.after(CARD_TTL));
        }

        let words = words_of_path(path);
        known.0.as_ref().is_some_and(|all| !all.iter().any(|interface| is_below(&words, interface)))
    }
}

/// Returns whether a path has an interface's words in their order. Servers differ in what they skip
/// between them, such as `x/..`.
fn is_below(path: &[String], interface: &[String]) -> bool {
    let mut words = path.iter();
    interface.iter().all(|wanted| words.any(|word| word == wanted))
}

/// The server has not said whether it has a card.
struct Unanswered;

async fn interfaces(proxy: &Proxy, context: &StreamContext) -> Result<Interfaces, Unanswered> {
    let own = context.host.entry.options.card_path.as_deref();
    for path in own.into_iter().chain(WELL_KNOWN) {
        let request = Request::get(path).header(HOST, "localhost");
        let request = request.body(FilteredBody::empty(&context.host.tools.budget));
        let request = request.map_err(|_| Unanswered)?;
        let answer = proxy.answer_trial(request, context.peer, &context.identity()).await;
        if answer.status().is_server_error() {
            return Err(Unanswered);
        }

        let Ok(body) = Limited::new(answer.into_body(), CARD_BYTES_MAX).collect().await else {
            continue;
        };
        let body = body.to_bytes();
        let Some(card) = str::from_utf8(&body).ok().and_then(CardText::parse) else { continue };
        let rest = card.interfaces.iter().filter(|interface| interface.binding == "HTTP+JSON");
        let paths = rest.map(|interface| proxy.own.below(Written::new(&interface.url).path));
        return Ok(Some(paths.map(words_of_path).collect()));
    }
    Ok(None)
}
