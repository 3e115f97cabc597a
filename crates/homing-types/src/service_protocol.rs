//! The protocols that an agent can state for the services in its record.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::limits::SERVICES_MAX;
use crate::name::Service;

/// What a service speaks, according to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceProtocol {
    /// The Model Context Protocol.
    Mcp,
    /// The Agent2Agent protocol.
    A2a,
}

/// The services whose protocol is stated.
pub type ServiceProtocols = BTreeMap<Service, ServiceProtocol>;

/// The error for text that names no [`ServiceProtocol`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the protocol must be mcp or a2a")]
pub struct ServiceProtocolError;

impl ServiceProtocol {
    const ALL: [Self; 2] = [Self::Mcp, Self::A2a];

    /// Returns the lower-case name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Mcp => "mcp",
            Self::A2a => "a2a",
        }
    }
}

impl fmt::Display for ServiceProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ServiceProtocol {
    type Err = ServiceProtocolError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|it| it.as_str() == text).ok_or(ServiceProtocolError)
    }
}

const _: () = assert!(SERVICES_MAX <= u64::BITS as usize);

/// Pairs each service with its bit in a record. Names would crowd out the memberships.
pub(crate) fn with_bits(services: &[Service]) -> impl Iterator<Item = (&Service, u64)> {
    services.iter().zip((0..u64::BITS).map(|position| 1 << position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentRecord, IdentityKey, InstanceId, Seq, UnverifiedRecord, Wall};

    #[test]
    fn every_name_parses_back() {
        for protocol in ServiceProtocol::ALL {
            assert_eq!(protocol.to_string().parse(), Ok(protocol));
        }
    }

    #[test]
    fn a_record_states_protocols_by_position() {
        let key = IdentityKey::from_seed([1; 32]);
        let mut content = AgentRecord::new(key.public(), InstanceId([2; 32]), Seq(1), Wall(1));
        content.services = ["db", "notes", "planner"].map(|name| name.parse().unwrap()).into();
        let stated = ServiceProtocols::from([
            (content.services[1].clone(), ServiceProtocol::Mcp),
            (content.services[2].clone(), ServiceProtocol::A2a),
        ]);
        let signed = content.sign_with_protocols(&key, 2, &stated).unwrap();
        // Keys 16, 17 and 18, and then the head of the signature.
        let fields = [16, 2, 17, 0b010, 18, 0b100, 0x58, 64];
        assert!(signed.bytes()[..signed.bytes().len() - 64].ends_with(&fields));
        let read = UnverifiedRecord::parse(signed.bytes()).unwrap().verify_signature().unwrap();
        assert_eq!((read.protocols(), read.lasting_services().len()), (stated, 2));
    }
}
