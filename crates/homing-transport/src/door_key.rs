//! The keys of the node's doors, which are new at every start.

use homing_core::io::Door;
use homing_core::message::EndpointProof;
use homing_types::InstanceId;
use homing_types::sign1::{self, Domain};
use iroh::{EndpointId, SecretKey};

use crate::relay_pass::RelayPass;
use crate::types::TransportConfig;

/// What a door is known by.
#[derive(Clone)]
pub(crate) struct DoorKey {
    pub(crate) door: Door,
    pub(crate) secret: SecretKey,
    /// The credential for relays with an allow-list.
    pub(crate) pass: Option<String>,
    /// A key that no endpoint has. Packets for it only make iroh connect to the local relay.
    pub(crate) nobody: EndpointId,
}

impl DoorKey {
    /// Generates the main door's key, and then the front door's if the node needs two doors.
    pub(crate) fn generate(config: &TransportConfig, has_relays: bool) -> Vec<Self> {
        let two = has_relays && !config.publish_addresses && !config.public;
        let doors = [Door::Main, Door::Front].into_iter().take(1 + usize::from(two));
        let secrets: Vec<_> = doors.map(|door| (door, SecretKey::generate())).collect();
        let instance = InstanceId(*secrets[secrets.len() - 1].1.public().as_bytes());
        let pass = |endpoint: EndpointId| {
            let identity = config.identity.as_ref()?;
            let proof = EndpointProof { instance, endpoint: InstanceId(*endpoint.as_bytes()) };
            let payload = homing_types::cbor::encode(&proof);
            let proof = sign1::sign(identity, Domain::EndpointProof, &payload);
            Some(RelayPass { key: identity.public(), proof }.to_string())
        };
        let nobody = SecretKey::generate().public();
        let key = |(door, secret): (Door, SecretKey)| Self {
            door,
            pass: pass(secret.public()),
            secret,
            nobody,
        };
        secrets.into_iter().map(key).collect()
    }
}
