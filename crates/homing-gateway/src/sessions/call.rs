//! Sees to it that a call whose stream breaks still gets a response: its result, or an error.

use bytes::Bytes;
use futures_util::stream::unfold;
use homing_mcp::headers::LAST_EVENT_ID;
use homing_mcp::renumber::split_id;
use hyper::Method;
use hyper::header::HeaderValue;
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::errors;
use super::relocation::is_outage;
use super::source::Source;
use crate::answer::Answer;
use crate::exchange::Aim;
use crate::forwarded::Content;
use crate::limits::{REOPEN_PAUSE_FIRST, RESUME_WAIT_MAX};
use crate::received::BodyError;

struct RunningCalls {
    client: Client,
    source: Source,
    /// The IDs of the requests that have no response yet.
    awaited: Vec<String>,
    cancellations: Option<u64>,
    /// Whether the gateway has taken over, and so must end the stream after the last response.
    is_mended: bool,
}

/// Passes on the events of the requests with these IDs.
pub(super) fn follow(client: Client, source: Source, awaited: Vec<String>) -> Content {
    let cancellations = cancellations(&client);
    let calls = Box::new(RunningCalls { client, source, awaited, cancellations, is_mended: false });
    Content::stream(unfold(calls, |mut calls| async { Some((calls.next().await?, calls)) }))
}

impl RunningCalls {
    async fn next(&mut self) -> Option<Result<Bytes, BodyError>> {
        if self.is_mended && self.awaited.is_empty() {
            return None;
        }

        loop {
            let error = match self.source.next().await {
                Ok(Some(event)) => {
                    for seen in event.messages.iter().filter(|seen| seen.method.is_none()) {
                        // An error without an ID is about the whole request.
                        self.awaited.retain(|id| seen.id.as_ref().is_some_and(|own| own != id));
                    }
                    return Some(Ok(event.bytes));
                }
                Ok(None) if self.may_end() => return None,
                Ok(None) => BodyError::Truncated,
                Err(error) => error,
            };

            if let Some(session) = &self.client.session {
                session.state.lock().moves.handle_break(self.source.leg);
            }

            // Only a waiting call needs mending, and nothing can follow half an event.
            if self.awaited.is_empty() || self.source.is_torn() {
                return Some(Err(error));
            }

            // The server may have run the calls, so they are never sent again. Either their stream
            // is resumed, or each gets an error.
            self.is_mended = true;
            let resumed =
                Box::pin(resume(&self.client, self.source.leg, self.source.last_id.take()));
            let Ok(Some(answer)) = timeout(RESUME_WAIT_MAX, resumed).await else {
                let awaited = std::mem::take(&mut self.awaited);
                return Some(Ok(errors::events(&self.client.target, &awaited)));
            };
            (_, self.source) = Source::of(answer, &Method::GET, &self.client.owners);
        }
    }

    /// A server that numbers its events may close a stream early, and its client then resumes it.
    fn may_end(&self) -> bool {
        self.awaited.is_empty()
            || self.source.last_id.is_some()
            || cancellations(&self.client) != self.cancellations
    }
}

fn cancellations(client: &Client) -> Option<u64> {
    Some(client.session.as_ref()?.state.lock().cancellations)
}

/// Asks for the rest of a stream. The server has it if only its daemon or the network has failed.
async fn resume(client: &Client, leg: u32, last_id: Option<HeaderValue>) -> Option<Answer> {
    let leg = client.session.as_ref()?.state.lock().leg(leg)?;
    let mut last_id = last_id?;
    if leg.number > 0 {
        last_id = split_id(last_id.to_str().ok()?)?.1.parse().ok()?;
    }
    let mut exchange = client.relocation().request(Method::GET, "");
    exchange.head.headers.insert(LAST_EVENT_ID, last_id);
    leg.name_in(&mut exchange.head.headers);
    loop {
        sleep(REOPEN_PAUSE_FIRST).await;
        let sent = client.upstream.send(&mut exchange, Aim::Holder(leg.place)).await;
        if !is_outage(&sent) {
            return Some(Answer { leg: leg.number, ..sent.ok().filter(Answer::has_events)? });
        }
    }
}
