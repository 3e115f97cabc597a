//! The state of pairwise trust, and the lending of single services.

use std::time::Duration;

use data_encoding::HEXLOWER;
use homing_types::attestation::Requirement;
use homing_types::permit::CallLimits;
use homing_types::ticket::ShareSecret;
use homing_types::{NodeId, Service, Wall};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

/// The state of trust between this agent and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrustState {
    /// Neither side has issued a statement.
    None,
    /// Our request has not been answered yet.
    Requested,
    /// The peer's request awaits the user's decision.
    Pending,
    /// Both sides consent.
    Mutual,
    /// Both sides consented, but one statement has expired.
    Expired,
    /// We rejected the peer's request.
    RejectedByUs,
    /// The peer rejected our request.
    RejectedByPeer,
    /// We revoked trust.
    RevokedByUs,
    /// The peer revoked trust.
    RevokedByPeer,
}

impl TrustState {
    /// Returns the name of the state as used in logs and the audit log.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            TrustState::None => "none",
            TrustState::Requested => "requested",
            TrustState::Pending => "pending",
            TrustState::Mutual => "mutual",
            TrustState::Expired => "expired",
            TrustState::RejectedByUs => "rejected_by_us",
            TrustState::RejectedByPeer => "rejected_by_peer",
            TrustState::RevokedByUs => "revoked_by_us",
            TrustState::RevokedByPeer => "revoked_by_peer",
        }
    }
}

/// A grant of one service that waits for whoever first presents a secret.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ShareOffer {
    /// The secret's digest in hex. The secret itself is not kept.
    #[n(1)]
    pub id: String,
    /// The service.
    #[n(2)]
    pub service: Service,
    /// The limits on calls to it.
    #[n(3)]
    pub limits: CallLimits,
    /// The evidence that the borrower must present.
    #[n(4)]
    pub requirement: Option<Requirement>,
    /// When it was made.
    #[n(5)]
    pub issued: Wall,
    /// The end of both the offer and its grant.
    #[n(6)]
    pub expires: Option<Wall>,
    /// The agent that has claimed it.
    #[n(7)]
    pub borrower: Option<NodeId>,
    /// The last time for a claim if it has no end, so that a forgotten line does not work for ever.
    #[n(8)]
    pub lapses: Option<Wall>,
}

impl ShareOffer {
    /// Returns the ID of the offer that a secret claims.
    #[must_use]
    pub fn id_of(secret: &ShareSecret) -> String {
        HEXLOWER.encode(&Sha256::digest(secret.0))
    }

    /// Returns whether it can still be claimed.
    #[must_use]
    pub fn is_open(&self, now: Wall) -> bool {
        self.borrower.is_none() && self.open_until().is_none_or(|end| end > now)
    }

    /// Returns until when it can be claimed.
    #[must_use]
    pub fn open_until(&self) -> Option<Wall> {
        self.expires.or(self.lapses)
    }
}

/// A lent service, before or after its claim.
#[derive(Clone, Debug)]
pub enum ShareRef {
    /// The open offer with this ID.
    Offer(String),
    /// One service in the grant to a peer.
    Loan(NodeId, Service),
}

/// Lends or borrows a service.
#[derive(Clone, Debug)]
pub enum ShareCommand {
    /// Stores an offer.
    Offer(Box<ShareOffer>),
    /// Gives a share a new end, even if its grant has expired.
    Extend(ShareRef, Wall),
    /// Ends a share and its streams.
    End(ShareRef),
    /// Ends every share and offer of a service, including those that a move has made this agent forget.
    Withdraw(Service),
    /// Claims a peer's offer, and consents to trust without opening any service.
    Borrow {
        /// The lender.
        peer: NodeId,
        /// The secret of its offer.
        secret: ShareSecret,
        /// The maximum time to wait.
        timeout: Duration,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_offer_lapses_unless_it_has_an_end() {
        let day = |number: u64| Wall(0).after(Duration::from_hours(24 * number));
        let offer = |expires| ShareOffer {
            id: String::new(),
            service: "llm".parse().unwrap(),
            limits: CallLimits::default(),
            requirement: None,
            issued: day(0),
            expires,
            borrower: None,
            lapses: Some(day(7)),
        };
        let open = |offer: ShareOffer| [6, 7, 30].map(|number| offer.is_open(day(number)));
        assert_eq!(open(offer(None)), [true, false, false]);
        assert_eq!(open(offer(Some(day(30)))), [true, true, false]);
    }
}
