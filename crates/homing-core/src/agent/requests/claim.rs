//! Presents a secret to a lender. Nothing is signed before its answer, so a claim that fails leaves
//! no request behind on either side.

use std::time::Duration;

use homing_types::ticket::ShareSecret;
use homing_types::{Mono, NodeId, Service};

use super::{Requests, Stage};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{Answer, RequestId};
use crate::limits::{COMMAND_RETRY, ECHO_REPEAT};
use crate::message::{ClaimRefusal, Message};

#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub peer: NodeId,
    secret: ShareSecret,
    began: Mono,
    /// When it is next sent.
    again: Mono,
    /// Whether this agent had a statement that was not in force, and that a grant could revive.
    starts_over: bool,
}

impl Context<'_, Requests> {
    pub(crate) fn claim(
        &mut self,
        request: RequestId,
        peer: NodeId,
        secret: ShareSecret,
        timeout: Duration,
    ) {
        if let Err(failure) = self.check_room() {
            return self.reply(request, Err(failure));
        }
        let pair = self.statements.trust.pair(peer);
        let starts_over =
            pair.is_some_and(|it| it.ours.is_some() && it.in_force(self.now).is_none());
        let began = self.now.mono;
        let claim = Claim { peer, secret, began, again: began, starts_over };
        self.wait(request, Stage::Claim(claim), began.after(timeout));
        self.emit(Change::PeerNeeded(peer));
    }

    pub(super) fn advance_claim(&mut self, request: RequestId, claim: Claim, ends: Mono) {
        let (now, peer) = (self.now.mono, claim.peer);
        if self.access(self.now, peer).is_under_policy() {
            return self.reply(request, Ok(Answer::Borrowed(Err(ClaimRefusal::Member))));
        }
        let Some(link) = self.connections.best_link(peer).map(|link| link.id) else {
            return self.advance_unconnected(request, peer, claim.began, ends <= now);
        };
        if ends <= now {
            self.time_out(request, "the lender's answer");
        } else if self.statements.is_holding_back() {
            // A new consent would replace the one that is about to be recovered.
            self.look_again(request, now.after(COMMAND_RETRY));
        } else if claim.again > now {
            self.look_again(request, claim.again);
        } else {
            self.send(link, Message::Claim(request.0, claim.secret));
            let again = now.after(ECHO_REPEAT).min(ends);
            self.wait(request, Stage::Claim(Claim { again, ..claim }), ends);
            self.own().due.set(request, Some(again));
        }
    }

    pub(crate) fn on_claim_reply(
        &mut self,
        peer: NodeId,
        request: RequestId,
        answer: Result<Service, ClaimRefusal>,
    ) {
        let starts_over = match self.requests.pending.get(request).map(|it| &it.stage) {
            Some(Stage::Claim(claim)) if claim.peer == peer => claim.starts_over,
            _ => return,
        };
        match answer {
            Ok(service) => self.emit(Change::ClaimGranted { request, peer, service, starts_over }),
            refused => self.reply(request, Ok(Answer::Borrowed(refused))),
        }
    }
}
