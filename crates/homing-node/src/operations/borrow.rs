//! `borrow`: claims a service with the line that its owner's `share` has printed.

use std::time::Duration;

use homing_api::documents::{BorrowRequest, Share, Shares};
use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::expect_answer;
use homing_control::problem::silence::Addresses;
use homing_core::io::{PeerRef, ShareCommand};
use homing_core::message::ClaimRefusal;
use homing_core::{Agent, Answer, Command};
use homing_os::spelling;
use homing_types::ticket::ShareTicket;
use homing_types::{NodeId, Now, Service};

use crate::node::Node;

const WAIT_DEFAULT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long this agent's fleets get to say whether a member has the lender's name.
const NAMESAKE_WAIT: Duration = Duration::from_secs(1);

impl Node {
    pub(crate) async fn borrow_service(&self, request: BorrowRequest) -> Result<Shares, ApiError> {
        let ShareTicket { secret, ticket } = spelling::share_ticket(&request.line)?;
        let peer = self.first_contact(&ticket.to_string()).await?.expect("it is a ticket");
        let timeout = request.timeout_ms.map_or(WAIT_DEFAULT, Duration::from_millis);

        // These are only needed to word an error, in case the claim fails.
        let lender = self.summary(peer).await?.label();
        let now = self.now();
        let direct =
            Addresses::new(self.query(move |agent| agent.peer(now, peer).dialled_at).await?);

        let claim = Command::Share(ShareCommand::Borrow { peer, secret, timeout });
        let answer = self
            .command(&lender, claim)
            .await
            .map_err(|error| unreached(error, self.node_id(), direct))?;
        expect_answer!(Answer::Borrowed(answer) = answer);
        let service = answer.map_err(|refusal| refused(&lender, self.node_id(), refusal))?;

        // A member may have the lender's name. The lookup makes that known, whatever it returns.
        if let Some(name) = self.summary(peer).await?.name {
            let lookup = Command::Resolve { peer: PeerRef::Name(name), timeout: NAMESAKE_WAIT };
            let _ = self.shared.agent.raw_command(lookup).await;
        }

        let share = tokio::time::timeout(timeout, self.await_share(peer, service)).await;
        let share = share.map_err(|_| {
            ApiError::new(
                Code::Timeout,
                format!("{lender} has agreed, but its grant is not in force"),
            )
            .hint(format!("run the line again, or see why: {HOMING} trust show {peer}"))
        })??;

        let mut shares = self.list_shares().await?;
        shares.lent.retain(|it| it.peer.as_ref().is_some_and(|it| it.node_id == peer));
        shares.borrowed = vec![share];
        Ok(shares)
    }

    /// Waits until both sides hold both grants, so that the first call succeeds.
    async fn await_share(&self, peer: NodeId, service: Service) -> Result<Share, ApiError> {
        loop {
            let (now, service) = (self.now(), service.clone());
            if let Some(share) = self.query(move |it| usable(it, now, peer, &service)).await? {
                return Ok(share);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn usable(agent: &Agent, now: Now, peer: NodeId, service: &Service) -> Option<Share> {
    let view = agent.peer(now, peer);
    let is_open = !view.undelivered && agent.access(now, peer).outgoing(service).is_permitted();
    let grant = view.trust.theirs.as_ref().filter(|_| is_open)?;
    Some(super::shares::of_grant(agent, now, &view, grant, service))
}

fn unreached(error: ApiError, me: NodeId, direct: Option<Addresses>) -> ApiError {
    if !matches!(error.code, Code::PeerOffline | Code::NoRoute | Code::Timeout) {
        return error;
    }
    let again = "run the same line again once the lender is online";
    error.hint(match direct {
        Some(addresses) => addresses.hint(Some(again)),
        None => format!("{again}; if its relay admits only members, that needs --allow {me}"),
    })
}

fn refused(lender: &str, me: NodeId, refusal: ClaimRefusal) -> ApiError {
    let me = me.fmt_short();
    let invalid = |message: String| {
        ApiError::new(Code::InvitationInvalid, message)
            .hint("ask its owner for a new line from: homing share SERVICE")
    };

    match refusal {
        ClaimRefusal::Unknown => invalid(format!("{lender} does not know this line"))
            .why("a line is lost if its agent moves with only its key"),
        ClaimRefusal::Used => invalid("another agent has already used this line".into())
            .why("it works once; if you did not expect that, its owner should end the share"),
        ClaimRefusal::Ended => invalid("this share has expired or was ended".into()),
        ClaimRefusal::Member => ApiError::new(
            Code::PolicyDenied,
            format!("a fleet's policy decides what you may use at {lender}"),
        )
        .why("a share is for agents outside the fleet; this attempt has not used up the line")
        .hint(format!(
            "ask for a rule in the policy; see what is open: {HOMING} explain {me} {lender}/SERVICE"
        )),
        ClaimRefusal::Conflict => ApiError::new(
            Code::AlreadyExists,
            format!("this share does not fit the grant that you have from {lender}"),
        )
        .why(
            "you have this service for longer or with other limits, or that grant is full or \
             requires other evidence; it goes on, and the line is still unused",
        )
        .hint(format!(
            "its owner can end it first: homing share end {me} SERVICE; or expose the server under \
             a second name, and share that"
        )),
    }
}
