//! Asks a server for its card, on behalf of a caller, and reads the REST interfaces from it.

use homing_api::cards::CARD_BYTES_MAX;
use homing_mcp::card::CardText;
use homing_mcp::tasks::words_of_path;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::header::HOST;

use crate::exposure::card::WELL_KNOWN;
use crate::exposure::context::StreamContext;
use crate::exposure::own_urls::Written;
use crate::exposure::proxy::Proxy;
use crate::exposure::rest_binding::{Interfaces, Unanswered};
use crate::exposure::roots::FilteredBody;

pub(super) async fn read(proxy: &Proxy, context: &StreamContext) -> Result<Interfaces, Unanswered> {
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
