//! Describes peers that do not answer where no relay leads to them.
//!
//! A stopped agent, a new address and a firewall all look the same from here, so each is offered.

use std::net::SocketAddr;

use homing_api::{ApiError, HOMING, words};
use homing_core::io::TrustState;
use homing_core::{Agent, Failure};
use homing_types::fleet::MemberName;
use homing_types::ip::is_public;
use homing_types::{Name, Now, Ticket, UnverifiedRecord};

/// A host with containers has dozens of addresses, and the best come first.
const NAMED_MAX: usize = 3;

/// The UDP addresses at which an agent is dialled. There is at least one.
pub struct Addresses(Vec<String>);

impl Addresses {
    /// Takes each as `HOST:PORT`. Returns `None` if there is none.
    pub fn new<T: ToString>(all: impl IntoIterator<Item = T>) -> Option<Self> {
        let all: Vec<_> = all.into_iter().map(|address| address.to_string()).collect();
        (!all.is_empty()).then_some(Self(all))
    }

    /// Lists the addresses, as in `UDP 192.0.2.1:4000`.
    pub fn list(&self) -> String {
        format!("UDP {}", distinct(self.0.iter().map(String::as_str)))
    }

    /// Says that nothing answers at them, and why that may be.
    pub fn silence(&self) -> String {
        format!(
            "no answer at {}; the agent there may be stopped, have another address, or be behind \
             a firewall or NAT",
            self.list()
        )
    }

    /// Says which port to open on `host`.
    pub fn firewall_rule(&self, host: &str) -> String {
        let ports = distinct(self.0.iter().filter_map(|address| address.rsplit(':').next()));
        format!("if {host} has a firewall, allow inbound UDP port {ports}")
    }

    /// Returns the next step for a silent peer, followed by another.
    pub fn hint(&self, then: Option<&str>) -> String {
        let then = then.map_or_default(|hint| format!("; {hint}"));
        let rule = self.firewall_rule("its host") + &then;
        if !self.are_private() {
            return rule;
        }
        format!(
            "{rule}. A private address works on its own network only; other networks take a \
             relay, so its owner has to add one (`--relay public`) and send you a new token, \
             ticket or line"
        )
    }

    /// Warns if a token, ticket or line cannot leave this network. `command` adds a relay.
    pub fn private_note(&self, what: &str, command: &str) -> Option<String> {
        self.are_private().then(|| {
            format!(
                "note: this {what} holds only private addresses, so it works on this network only. \
                 Other networks take a relay: run `{HOMING} {command}`, and make a new {what}. To \
                 run your own instead, see `{HOMING} relay serve --help`. On a cloud machine, setting \
                 public_address will do."
            )
        })
    }

    /// Does the same for this agent's ticket, unless that names a relay.
    pub fn ticket_note(what: &str, ticket: &Ticket) -> Option<String> {
        let record = UnverifiedRecord::parse(&ticket.record).ok()?.verify_signature().ok()?;
        let addresses = Self::new(&ticket.direct).filter(|_| record.relays.is_empty())?;
        addresses.private_note(what, "restart --relay public")
    }

    /// Returns whether none of them can be reached from another network.
    pub fn are_private(&self) -> bool {
        self.0.iter().all(|text| text.parse::<SocketAddr>().is_ok_and(|it| !is_public(it.ip())))
    }
}

fn distinct<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    words::abridged(found.into_iter().map(str::to_owned), NAMED_MAX).join(", ")
}

/// Who would have had to answer for a command to succeed.
pub(crate) enum Silence {
    /// The peer, or those that could find it.
    Peer(Vec<String>),
    /// The peer, which has not received a request for trust.
    Request(Vec<String>),
    /// A fleet, which alone knows whether the peer is a member.
    Fleet(Name, Vec<String>),
}

impl Silence {
    /// Returns whether [`Silence::behind`] is worth a query.
    pub(crate) fn may_explain(failure: &Failure) -> bool {
        matches!(
            failure,
            Failure::Offline { .. } | Failure::NotTrusted { .. } | Failure::NotFound { .. }
        )
    }

    pub(crate) fn behind(agent: &Agent, now: Now, failure: &Failure) -> Option<Self> {
        match failure {
            Failure::Offline { peer, .. } => Some(Self::Peer(agent.peer(now, *peer).dialled_at)),
            Failure::NotTrusted { peer, state } => {
                let view = agent.peer(now, *peer);
                match state {
                    TrustState::Requested if view.undelivered => {
                        Some(Self::Request(view.dialled_at))
                    }
                    TrustState::None if view.links.is_empty() => Self::of_fleet(agent, now, None),
                    _ => None,
                }
            }
            Failure::NotFound { what, asked } => {
                if let Ok(name) = what.parse::<MemberName>() {
                    return Self::of_fleet(agent, now, Some(&name.fleet));
                }
                what.parse::<Name>().ok()?;
                Self::of_fleet(agent, now, None)
                    .or_else(|| (*asked == 0).then(|| Self::Peer(agent.silent_seeds())))
            }
            _ => None,
        }
    }

    /// Finds a fleet of which nobody is connected. Its administrator needs nobody to ask.
    fn of_fleet(agent: &Agent, now: Now, name: Option<&Name>) -> Option<Self> {
        let fleet = agent.fleets(now).into_iter().find(|fleet| {
            fleet.peers == 0
                && !fleet.administered
                && matches!(fleet.validity, Some(Ok(())))
                && name.is_none_or(|name| name == fleet.ledger.name())
        })?;
        Some(Self::Fleet(fleet.ledger.name().clone(), agent.silent_seeds()))
    }

    /// Corrects the words of an error about `what`. Its code stays.
    pub(crate) fn explain(self, what: &str, mut error: ApiError) -> ApiError {
        let addresses = match self {
            Self::Peer(addresses) => addresses,
            Self::Request(addresses) if addresses.is_empty() => return error,
            Self::Request(addresses) => {
                error = error.why("the request has not reached it");
                addresses
            }
            Self::Fleet(fleet, addresses) => {
                let message = format!("cannot tell whether {what} is a member of fleet {fleet}");
                error = ApiError { message, ..error }
                    .why("no member or relay of the fleet is connected")
                    .hint(format!("check the connection: {HOMING} doctor"));
                addresses
            }
        };
        let Some(addresses) = Addresses::new(addresses) else { return error };
        let hint = addresses.hint(error.hint.as_deref());
        error.and_why(&addresses.silence()).hint(hint)
    }
}
