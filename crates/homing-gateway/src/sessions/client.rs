//! Answers an MCP client with a stream of events that the gateway can mend.

use std::sync::Arc;

use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};

use super::relocation::Relocation;
use super::source::Source;
use super::{Session, call, feed};
use crate::affinity::{Conversation, Owners};
use crate::answer::Answer;
use crate::exchange::Exchange;
use crate::forwarded::Forwarded;
use crate::hop::STICKY;
use crate::target::Target;
use crate::upstream::Upstream;

/// Marks a response that need never end, so that a stop does not wait for it.
#[derive(Clone, Copy)]
pub(crate) struct Subscription;

/// What it takes to open a client's stream again.
pub(crate) struct Client {
    pub(super) upstream: Upstream,
    pub(super) target: Target,
    pub(super) head: Parts,
    pub(super) owners: Owners,
    pub(super) session: Option<Arc<Session>>,
}

impl Client {
    /// Takes the head out of a request that has been answered.
    pub(crate) fn new(
        upstream: &Upstream,
        exchange: &mut Exchange<'_>,
        owners: Owners,
        session: Option<Arc<Session>>,
    ) -> Self {
        let head = std::mem::replace(&mut exchange.head, Request::new(()).into_parts().0);
        Self { upstream: upstream.clone(), target: exchange.target.clone(), head, owners, session }
    }

    pub(crate) fn respond(
        self,
        answer: Answer,
        exchange: &Exchange<'_>,
        conversation: &Conversation,
    ) -> Response<Forwarded> {
        let listens = self.head.method == Method::GET || conversation.listens();
        // The silence of a subscription says nothing against its member.
        let judged_as = if listens { Method::GET } else { Method::POST };
        let (mut head, source) = Source::of(answer, &judged_as, &self.owners);
        head.headers.remove(CONTENT_LENGTH);
        let mut request = None;
        if listens {
            head.extensions.insert(Subscription);
            let may_follow = match &self.session {
                // A second stream only resumes a call.
                Some(session) => session.may_move() && session.feed.borrow().is_none(),
                None => !head.headers.contains_key(STICKY) && conversation.handles.is_empty(),
            };
            request = exchange.body.copy().filter(|_| may_follow);
        }
        let content = match request {
            Some(request) => feed::follow(self, source, request),
            None => call::follow(self, source, conversation.request_ids()),
        };
        Response::from_parts(head, Forwarded::of(content))
    }

    pub(super) fn relocation(&self) -> Relocation<'_> {
        Relocation { upstream: &self.upstream, target: &self.target, head: &self.head }
    }
}
