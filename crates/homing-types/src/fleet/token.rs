//! Tokens, which contain everything that an agent needs to join a fleet.
//!
//! A token is `homingfleet1` followed by a CBOR map in lowercase, unpadded base32. It is a secret.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::error::{FleetError, within};
use super::limits::{
    TOKEN_CHARS_MAX, TOKEN_PEERS_MAX, TOKEN_POLICY_BYTES_MAX, TOKEN_STAND_INS_MAX,
};
use super::token_relays::SimilarRelay;
use super::{Body, Invitation, Ledger, Notice};
use crate::limits::RELAYS_MAX;
use crate::record::{decode_direct, encode_direct};
use crate::{IdentityKey, RelayRef, Ticket, cbor};

/// An invitation with its secret key and the ways to reach the fleet.
#[derive(Clone, Debug)]
pub struct Token {
    /// The fleet's relays.
    pub relays: Vec<RelayRef>,
    /// Nodes to join through.
    pub peers: Vec<Ticket>,
    /// Further members to join through, each as `HOST:PORT` or `NODE_ID@HOST:PORT`.
    pub hosts: Vec<String>,
    /// The addresses of the relays' stand-ins, for a member that starts while the relays are away.
    pub stand_ins: Vec<SocketAddr>,
    secret: IdentityKey,
    notice: Notice,
    ledger: Ledger,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Encoded {
    #[cbor(n(1), with = "minicbor::bytes")]
    secret: [u8; 32],
    #[n(2)]
    notices: Vec<ByteVec>,
    #[n(3)]
    relays: Vec<RelayRef>,
    #[n(4)]
    peers: Vec<Ticket>,
    #[n(5)]
    confirmation: Option<ByteVec>,
    #[n(6)]
    more_relays: Option<Vec<SimilarRelay>>,
    #[n(7)]
    hosts: Option<Vec<String>>,
    #[n(8)]
    stand_ins: Option<Sockets>,
}

#[derive(Encode, Decode)]
#[cbor(transparent)]
struct Sockets(
    #[cbor(n(0), encode_with = "encode_direct", decode_with = "decode_direct")] Vec<SocketAddr>,
);

impl Token {
    /// The text that every token starts with.
    pub const PREFIX: &str = "homingfleet1";

    /// Creates the token for the invitation whose key is `secret`.
    ///
    /// # Errors
    /// Fails if the ledger has no such invitation.
    pub fn new(ledger: &Ledger, secret: IdentityKey) -> Result<Self, FleetError> {
        let notice = ledger.invitation(&secret.public()).ok_or_else(damaged)?;
        Self::with_notice(ledger, secret, notice)
    }

    /// Creates the token for an invitation that the ledger need not list.
    ///
    /// # Errors
    /// Fails if `secret` is not the invitation's key, or its signer has no authority.
    pub fn for_invitation(
        ledger: &Ledger,
        secret: IdentityKey,
        notice: &Notice,
    ) -> Result<Self, FleetError> {
        if !is_opened_by(notice, &secret) || !ledger.is_authorized(notice) {
            return Err(damaged());
        }
        Self::with_notice(ledger, secret, notice)
    }

    /// Creates a token without a secret, which only the member of `confirmation` can use.
    ///
    /// # Errors
    /// Fails if the notice is not a confirmation of an invitation in the ledger.
    pub fn personal(ledger: &Ledger, confirmation: &Notice) -> Result<Self, FleetError> {
        let copy = confirmation.invitation().filter(|copy| copy.confirmed().is_some());
        let copy = copy.filter(|_| confirmation.fleet() == ledger.id());
        let original = copy.and_then(|copy| ledger.invitation(&copy.key)).ok_or_else(damaged)?;
        let token = Self::with_notice(ledger, IdentityKey::from_seed([0; 32]), original)?;
        Ok(Self { notice: confirmation.clone(), ..token })
    }

    fn with_notice(
        ledger: &Ledger,
        secret: IdentityKey,
        notice: &Notice,
    ) -> Result<Self, FleetError> {
        let policy =
            ledger.policy_notice().filter(|notice| notice.bytes().len() <= TOKEN_POLICY_BYTES_MAX);
        let ledger =
            Ledger::restore(ledger.authority().chain(policy).chain([notice]).cloned().collect())?;
        let notice = notice.clone();
        Ok(Self {
            relays: Vec::new(),
            peers: Vec::new(),
            hosts: Vec::new(),
            stand_ins: Vec::new(),
            secret,
            notice,
            ledger,
        })
    }

    /// Leaves out all but the invitation and what authorises its signer. The token's relays or peers
    /// must have the fleet's ledger, because a member without a policy denies everything.
    pub fn shorten(&mut self) {
        let signer = self.notice.signer();
        let mut ledger = self.ledger.clone();
        ledger.withdraw(|notice| match notice.body() {
            Body::Rotation { .. } | Body::Invitation(_) => false,
            Body::Delegation { key, .. } | Body::Inviter { key, .. } => *key != signer,
            _ => true,
        });
        if ledger.is_authorized(&self.notice) && self.invitation().confirmed().is_none() {
            self.ledger = ledger;
        }
    }

    /// Returns the part of the ledger that the token carries.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the signed invitation.
    #[must_use]
    pub fn notice(&self) -> &Notice {
        &self.notice
    }

    /// Returns the invitation's limits.
    #[must_use]
    pub fn invitation(&self) -> &Invitation {
        self.notice.invitation().expect("a token's notice is always an invitation")
    }

    /// Returns the key that signs memberships.
    #[must_use]
    pub fn secret(&self) -> &IdentityKey {
        &self.secret
    }

    fn decode(body: &str) -> Option<Self> {
        let bytes = BASE32_NOPAD.decode(body.to_ascii_uppercase().as_bytes()).ok()?;
        let Encoded {
            secret,
            notices,
            mut relays,
            peers,
            confirmation,
            more_relays,
            hosts,
            stand_ins,
        } = cbor::decode(&bytes, TOKEN_CHARS_MAX).ok()?;
        let hosts = hosts.unwrap_or_default();
        let stand_ins = stand_ins.map_or_default(|sockets| sockets.0);
        for similar in more_relays.iter().flatten().take(RELAYS_MAX) {
            relays.push(similar.expand(relays.first()?)?);
        }

        let well_formed = relays.len() <= RELAYS_MAX
            && peers.len() + hosts.len() <= TOKEN_PEERS_MAX
            && stand_ins.len() <= TOKEN_STAND_INS_MAX
            && hosts.iter().all(|host| host.bytes().all(|byte| byte.is_ascii_graphic()))
            && relays.iter().all(RelayRef::is_well_formed)
            && peers.iter().all(|peer| peer.to_string().parse::<Ticket>().is_ok());

        let notices: Result<Vec<_>, _> = notices.iter().map(|bytes| Notice::parse(bytes)).collect();
        let notices = notices.ok()?;
        let ledger = Ledger::restore(notices.clone()).ok()?;
        let token = match confirmation {
            Some(bytes) => Self::personal(&ledger, &Notice::parse(&bytes).ok()?).ok()?,
            None => {
                let secret = IdentityKey::from_seed(secret);
                let notice = notices.iter().find(|notice| is_opened_by(notice, &secret))?;
                Self::for_invitation(&ledger, secret, notice).ok()?
            }
        };
        well_formed.then_some(Self { relays, peers, hosts, stand_ins, ..token })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_unlisted = self.ledger.invitation(&self.invitation().key).is_none();
        let notices = self.ledger.notices().chain(is_unlisted.then_some(&self.notice));
        let room = TOKEN_PEERS_MAX.saturating_sub(self.peers.len());
        let hosts: Vec<_> = self.hosts.iter().take(room).cloned().collect();
        let stand_ins: Vec<_> = self.stand_ins.iter().take(TOKEN_STAND_INS_MAX).copied().collect();
        let mut encoded = Encoded {
            secret: self.secret.to_secret_seed(),
            notices: notices.map(|notice| notice.bytes().to_vec().into()).collect(),
            relays: self.relays.iter().take(RELAYS_MAX).cloned().collect(),
            peers: self.peers.iter().take(TOKEN_PEERS_MAX).cloned().collect(),
            confirmation: self
                .invitation()
                .confirmed()
                .map(|_| self.notice.bytes().to_vec().into()),
            more_relays: None,
            hosts: (!hosts.is_empty()).then_some(hosts),
            stand_ins: (!stand_ins.is_empty()).then_some(Sockets(stand_ins)),
        };
        encoded.pack_relays();
        f.write_str(&encoded.text())
    }
}

impl Encoded {
    fn text(&self) -> String {
        Token::PREFIX.to_owned() + &BASE32_NOPAD.encode(&cbor::encode(self)).to_ascii_lowercase()
    }

    fn pack_relays(&mut self) {
        if let [first, others @ ..] = &self.relays[..]
            && !others.is_empty()
        {
            self.more_relays = Some(others.iter().map(|it| SimilarRelay::new(first, it)).collect());
            self.relays.truncate(1);
        }
    }
}

impl FromStr for Token {
    type Err = FleetError;

    fn from_str(text: &str) -> Result<Self, FleetError> {
        let text: String = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        within("characters in the token", text.len(), TOKEN_CHARS_MAX)?;
        let Some(body) = text.strip_prefix(Self::PREFIX) else {
            return Err(FleetError::Token(format!("it must start with {}", Self::PREFIX)));
        };
        Self::decode(body).ok_or_else(damaged)
    }
}

fn is_opened_by(notice: &Notice, secret: &IdentityKey) -> bool {
    notice.invitation().is_some_and(|it| it.key == secret.public() && it.confirmed().is_none())
}

fn damaged() -> FleetError {
    FleetError::Token("it is incomplete or has been altered".into())
}
