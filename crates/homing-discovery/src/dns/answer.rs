//! Builds the response to a DNS query.
//!
//! ```text
//! AAAA of an agent         its address                     A, and any other type: no data (RFC 2308 §2.2)
//! PTR of an address        its name, or ….address          unknown, untrusted: NXDOMAIN
//! two agents, one name     SERVFAIL                        outside of both zones: REFUSED, never forwarded
//! ```
//! EDNS clients get the reason as an extended error (RFC 8914). The TTL is at most 30 s and never
//! exceeds the agent record's lifetime. Negative answers have a TTL of 5 s. A tag gives the address of
//! one member, with a TTL of 1 s.

use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::rdata::{AAAA, PTR, SOA};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use homing_api::Code;
use homing_core::Agent;
use homing_core::access::Relation;
use homing_core::io::{Failure, FleetCause, PeerRef, TrustState};
use homing_home::config::DnsScope;
use homing_streams::dialer::Dialer;
use homing_types::fleet::{MemberName, TagRef};
use homing_types::{Address, NodeId, Now, Service};

use super::limits::{
    NEGATIVE_TTL_S, REASON_CHARS_MAX, RESOLVE_MAX, TAG_TTL_S, TTL_S_MAX, UDP_BYTES_MAX,
};
use super::zone::{BY_ADDRESS, BY_TAG, QueryName, Zone, asked};

/// Extended errors of RFC 8914 §4.
const OTHER: u16 = 0;
const PROHIBITED: u16 = 18;
const NOT_AUTHORITATIVE: u16 = 20;
/// The EDNS option code for extended errors (RFC 8914 §2).
const EXTENDED_ERROR: u16 = 15;

/// The contents of a response.
struct Reply {
    code: ResponseCode,
    answers: Vec<Record>,
    /// The zone whose SOA record accompanies a negative answer.
    zone: Option<Zone>,
    why: Option<(u16, String)>,
}

impl Reply {
    fn of(code: ResponseCode, zone: Option<Zone>) -> Self {
        Self { code, answers: Vec::new(), zone, why: None }
    }

    fn no_data(zone: Zone) -> Self {
        Self::of(ResponseCode::NoError, Some(zone))
    }

    fn nothing(zone: Zone) -> Self {
        Self::of(ResponseCode::NXDomain, Some(zone))
    }

    fn record(record: Record) -> Self {
        Self { answers: vec![record], ..Self::of(ResponseCode::NoError, None) }
    }

    /// Answers a query about a name that has only an AAAA record.
    fn address(query: &Query, address: Address, ttl_s: u32) -> Self {
        match query.query_type() {
            RecordType::AAAA | RecordType::ANY => {
                let address = RData::AAAA(AAAA(address.ip()));
                Self::record(Record::from_rdata(query.name().clone(), ttl_s, address))
            }
            _ => Self::no_data(Zone::Names),
        }
    }

    fn why(self, code: u16, text: impl Into<String>) -> Self {
        let text = text.into().chars().take(REASON_CHARS_MAX).collect();
        Self { why: Some((code, text)), ..self }
    }
}

/// An agent within the configured DNS scope.
struct ResolvedAgent {
    address: Address,
    /// Its local name, if that is unambiguous.
    name: Option<homing_types::Name>,
    ttl_s: u32,
}

/// Resolves agent names within the configured scope.
#[derive(Clone)]
pub(super) struct Responder {
    pub(super) dialer: Dialer,
    pub(super) scope: DnsScope,
}

impl Responder {
    /// Returns the response, or `None` if the message should be ignored.
    pub(super) async fn answer(&self, bytes: &[u8], over_udp: bool) -> Option<Vec<u8>> {
        let Ok(request) = Message::from_vec(bytes) else { return malformed(bytes) };
        if request.metadata.message_type == MessageType::Response {
            return None;
        }
        let reply = self.reply(&request).await;
        let room = match over_udp {
            true => usize::from(request.max_payload()).min(UDP_BYTES_MAX),
            false => usize::from(u16::MAX),
        };
        let message = message(&request, reply);
        let whole = message.to_vec().ok()?;
        if whole.len() <= room { Some(whole) } else { message.truncate().to_vec().ok() }
    }

    async fn reply(&self, request: &Message) -> Reply {
        let plain = |code| Reply::of(code, None);
        if request.version() > 0 {
            return plain(ResponseCode::BADVERS);
        }
        if request.metadata.op_code != OpCode::Query {
            return plain(ResponseCode::NotImp);
        }
        let [query] = request.queries.as_slice() else { return plain(ResponseCode::FormErr) };
        if query.query_class() != DNSClass::IN {
            return plain(ResponseCode::Refused).why(NOT_AUTHORITATIVE, "only class IN is served");
        }

        match asked(query.name()) {
            QueryName::Outside => plain(ResponseCode::Refused)
                .why(NOT_AUTHORITATIVE, "only agent.internal and fd00::/8 are answered here"),
            QueryName::Apex(zone) => match query.query_type() {
                RecordType::SOA => Reply::record(start_of_authority(zone)),
                _ => Reply::no_data(zone),
            },
            // NXDOMAIN would tell a resolver that no name below this one exists either (RFC 8020).
            QueryName::Between(zone) => Reply::no_data(zone),
            QueryName::Nothing(zone) => Reply::nothing(zone),
            QueryName::Agent(peer) => self.forward(query, peer).await,
            // Two labels are either MEMBER.FLEET or SERVICE.AGENT.
            QueryName::MemberOrService(name) => match self.is_fleet(name.fleet.clone()).await {
                true => self.forward(query, PeerRef::Member(name)).await,
                false => self.forward(query, PeerRef::Name(name.fleet)).await,
            },
            QueryName::Tag(tag, service) => self.tagged(query, tag, &service).await,
            QueryName::Reverse(address) => self.reverse(query, address).await,
        }
    }

    async fn is_fleet(&self, name: homing_types::Name) -> bool {
        let now = self.dialer.agent.now();
        let known = move |agent: &Agent| agent.fleets(now).iter().any(|f| *f.ledger.name() == name);
        self.dialer.agent.query(known).await.unwrap_or_default()
    }

    async fn forward(&self, query: &Query, peer: PeerRef) -> Reply {
        let found = match self.find(peer, Zone::Names).await {
            Ok(found) => found,
            Err(reply) => return reply,
        };
        Reply::address(query, found.address, found.ttl_s)
    }

    /// Answers with the member that gets the next call. A fleet named `tag` takes precedence.
    async fn tagged(&self, query: &Query, tag: TagRef, service: &Service) -> Reply {
        let fleet: homing_types::Name = BY_TAG.parse().expect("a valid name");
        if tag.fleet.is_none() && self.is_fleet(fleet.clone()).await {
            let member = MemberName { member: tag.tag, fleet };
            return self.forward(query, PeerRef::Member(member)).await;
        }
        // Clients ask for A and AAAA together. Choosing for both would skip every other member.
        if !matches!(query.query_type(), RecordType::AAAA | RecordType::ANY) {
            return Reply::no_data(Zone::Names);
        }
        match self.dialer.choose_replica(&tag, Some(service), &[], RESOLVE_MAX).await {
            Ok(member) => Reply::address(query, Address::of(&member), TAG_TTL_S),
            // Resolvers cache NXDOMAIN, which would prolong an outage.
            Err(error) if error.retryable && error.code != Code::NotFound => {
                Reply::of(ResponseCode::ServFail, None).why(OTHER, error.message)
            }
            Err(error) => Reply::nothing(Zone::Names).why(OTHER, error.message),
        }
    }

    async fn reverse(&self, query: &Query, address: Address) -> Reply {
        let found = match self.find(PeerRef::Address(address), Zone::Addresses).await {
            Ok(found) => found,
            Err(reply) => return reply,
        };
        if !matches!(query.query_type(), RecordType::PTR | RecordType::ANY) {
            return Reply::no_data(Zone::Addresses);
        }
        let labels = match found.name {
            Some(name) => name.to_string(),
            None => format!("{}.{BY_ADDRESS}", address.to_string().replace(':', "-")),
        };
        match Name::from_ascii(format!("{labels}.{}", Zone::Names.text())) {
            Ok(name) => {
                let pointer = RData::PTR(PTR(name));
                Reply::record(Record::from_rdata(query.name().clone(), found.ttl_s, pointer))
            }
            Err(_) => Reply::no_data(Zone::Addresses),
        }
    }

    /// Returns whether a fleet could know better than this agent who is meant.
    async fn may_be_member(&self, peer: &PeerRef) -> bool {
        let Some(known) = self.dialer.agent.view(&peer.to_string()).await else { return true };
        matches!(peer, PeerRef::Name(_)) && known.trust.relation == Relation::Member
    }

    /// Looks up a peer within the configured scope.
    async fn find(&self, peer: PeerRef, zone: Zone) -> Result<ResolvedAgent, Reply> {
        if self.scope == DnsScope::All || matches!(peer, PeerRef::Member(_)) {
            // Resolve unknown peers over the network, which caches their record.
            let command =
                homing_core::Command::Resolve { peer: peer.clone(), timeout: RESOLVE_MAX };
            let _ = self.dialer.agent.raw_command(command).await;
        } else if self.may_be_member(&peer).await {
            // A member knows only the members that it has needed, and a name can change hands.
            let _ = self.dialer.agent.ask_fleets(&peer).await;
        }
        let now = self.dialer.agent.now();
        let scope = self.scope;
        let find_address = move |agent: &Agent| find_address(agent, now, &peer, scope, zone);
        match self.dialer.agent.query(find_address).await {
            Ok(found) => found,
            Err(error) => {
                Err(Reply::of(ResponseCode::ServFail, None).why(OTHER, error.to_string()))
            }
        }
    }
}

/// Looks up a peer in local state only.
fn find_address(
    agent: &Agent,
    now: Now,
    peer: &PeerRef,
    scope: DnsScope,
    zone: Zone,
) -> Result<ResolvedAgent, Reply> {
    let id = agent.resolve_locally(now, peer).map_err(|failure| refused(&failure, zone))?;
    if id == agent.node_id() {
        let name = agent.own_record().and_then(|record| record.name.clone());
        let expires = agent.own_record().map(|record| record.expires);
        return Ok(found(agent, now, id, name, expires));
    }
    let view = agent.peer(now, id);
    // An administrator resolves the members of its fleet without being one.
    let is_member = view.trust.state == TrustState::None && matches!(peer, PeerRef::Member(_));
    if scope == DnsScope::Trusted && !view.trust.relation.is_trusted() && !is_member {
        return Err(Reply::nothing(zone).why(
            PROHIBITED,
            "that agent is not trusted; run homing handshake or set dns.scope = \"all\"",
        ));
    }
    let expires = view.record.as_ref().map(|record| record.expires);
    Ok(found(agent, now, id, view.alias.or(view.name), expires))
}

fn found(
    agent: &Agent,
    now: Now,
    id: NodeId,
    name: Option<homing_types::Name>,
    expires: Option<homing_types::Wall>,
) -> ResolvedAgent {
    let means = |name: &homing_types::Name| {
        agent.resolve_locally(now, &PeerRef::Name(name.clone())).is_ok_and(|peer| peer == id)
    };
    let left = expires.map_or(Duration::ZERO, |end| end.since(now.wall)).as_secs();
    ResolvedAgent {
        address: Address::of(&id),
        name: name.filter(means),
        ttl_s: u32::try_from(left).unwrap_or(u32::MAX).min(TTL_S_MAX),
    }
}

fn refused(failure: &Failure, zone: Zone) -> Reply {
    match failure {
        Failure::Fleet(it) if it.cause == FleetCause::Incomplete => {
            Reply::of(ResponseCode::ServFail, None)
        }
        Failure::NotFound { .. } | Failure::Fleet(_) => Reply::nothing(zone),
        Failure::Ambiguous { name, claimants } => {
            let ids: Vec<String> = claimants.iter().map(|id| id.fmt_short().to_string()).collect();
            Reply::of(ResponseCode::ServFail, None).why(
                OTHER,
                format!(
                    "{name} is claimed by {}: choose one with homing name alias",
                    ids.join(", ")
                ),
            )
        }
        Failure::NameMoved { name, .. } => Reply::of(ResponseCode::ServFail, None).why(
            OTHER,
            format!(
                "{name} is now claimed by a different agent: choose one with homing name alias"
            ),
        ),
        _ => Reply::of(ResponseCode::ServFail, None),
    }
}

fn message(request: &Message, reply: Reply) -> Message {
    let mut message =
        Message::new(request.metadata.id, MessageType::Response, request.metadata.op_code);
    message.metadata = Metadata::response_from_request(&request.metadata);
    message.metadata.response_code = reply.code;
    message.metadata.authoritative = reply.zone.is_some() || !reply.answers.is_empty();
    message.queries = request.queries.clone();
    message.answers = reply.answers;
    message.authorities = reply.zone.map(start_of_authority).into_iter().collect();
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_BYTES_MAX as u16);
        if let Some((code, text)) = reply.why {
            let data = [&code.to_be_bytes()[..], text.as_bytes()].concat();
            edns.options_mut().insert(EdnsOption::Unknown(EXTENDED_ERROR, data));
        }
        message.set_edns(edns);
    }
    message
}

/// Builds the SOA record that sets the negative TTL (RFC 2308 §5).
fn start_of_authority(zone: Zone) -> Record {
    let apex = Name::from_ascii(zone.text()).expect("a zone is a name");
    let seconds = NEGATIVE_TTL_S as i32;
    let soa = SOA::new(apex.clone(), apex.clone(), 1, seconds, seconds, seconds, NEGATIVE_TTL_S);
    Record::from_rdata(apex, NEGATIVE_TTL_S, RData::SOA(soa))
}

/// Builds a `FORMERR` response if the bytes start with a query header.
fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let [high, low, flags, ..] = *bytes.get(..12)? else { return None };
    let is_query = flags & 0x80 == 0;
    let id = u16::from_be_bytes([high, low]);
    is_query
        .then(|| Message::error_msg(id, OpCode::Query, ResponseCode::FormErr).to_vec().ok())
        .flatten()
}
