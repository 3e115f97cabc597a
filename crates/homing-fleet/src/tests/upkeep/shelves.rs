//! One kept reference on the disks of a keeper and a relay, whose protocol runs only when needed.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_core::Answer;
use homing_core::io::{
    ReferenceCommand, ReferenceKey, ReferenceSettings, RequestId, StoredReferences,
};
use homing_core::references::wire::ReferenceMessage;
use homing_core::references::{PeerRole, References, ReferencesInput, ReferencesOutput};
use homing_types::{NodeId, Now, ReferenceName};
use sha2::{Digest, Sha256};

use crate::tests::world::{self, RELAY, key};

#[derive(Default)]
pub(super) struct Shelves {
    disks: BTreeMap<NodeId, StoredReferences>,
    running: BTreeMap<NodeId, References>,
    /// Stands for the keeper's store, which drops what no kept reference names.
    content: Vec<Vec<u8>>,
}

fn now() -> Now {
    world::with(|world| world.now)
}

fn name() -> ReferenceName {
    "model".parse().unwrap()
}

fn value_of(bytes: &[u8]) -> String {
    format!("/sha256/{}", data_encoding::HEXLOWER.encode(&Sha256::digest(bytes)))
}

fn model_of(owner: u32) -> ReferenceKey {
    ReferenceKey::Bound { owner: key(owner).node_id(), name: name() }
}

impl Shelves {
    /// Has `owner` publish versions without choosing a lifetime, and `keeper` keep them.
    pub(super) fn publish(owner: u32, keeper: u32, versions: &[&[u8]]) -> Self {
        let mut shelves = Self::default();
        for bytes in versions {
            shelves.save(owner, keeper, bytes);
        }
        shelves
    }

    fn save(&mut self, owner: u32, keeper: u32, bytes: &[u8]) {
        self.content.push(bytes.to_vec());
        self.running.clear();
        self.start(RELAY);
        let publisher = self.start(owner);
        let publish = ReferenceCommand::Publish {
            name: name(),
            value: value_of(bytes),
            lifetime: None,
            ttl: None,
            keepers: None,
            adopts: None,
        };
        publisher.command(now(), publish).unwrap();
        let reference = publisher.newest(&model_of(owner).slot()).unwrap();
        let keeper = self.start(keeper);
        keeper.command(now(), ReferenceCommand::Keep { key: model_of(owner), keep: true }).unwrap();
        keeper.command(now(), ReferenceCommand::Offer(Box::new(reference))).unwrap();
        self.settle();
    }

    pub(super) fn lose_relay(&mut self) {
        self.disks.remove(&key(RELAY).node_id());
    }

    /// Gets the bytes with the hash in the reference, for a `reader` that is linked only to the relay.
    pub(super) fn fetch(&mut self, reader: u32, keeper: u32, owner: u32) -> Option<Vec<u8>> {
        self.running.clear();
        self.start(RELAY);
        self.start(keeper).handle(now(), ReferencesInput::Wakeup);
        self.settle();
        let views = self.running[&key(keeper).node_id()].views(now());
        let kept =
            views.into_iter().filter_map(|it| it.reference).filter(|it| it.stands(now().wall));
        let named: Vec<_> = kept.map(|it| it.record.value_text()).collect();
        self.content.retain(|bytes| named.contains(&value_of(bytes)));
        self.start(reader).resolve(now(), RequestId(1), model_of(owner), Duration::from_secs(5));
        let Answer::ReferenceResolved(found) = self.settle()? else { return None };
        self.content.iter().find(|it| value_of(it) == found.reference.record.value_text()).cloned()
    }

    fn start(&mut self, host: u32) -> &mut References {
        let (id, relay) = (key(host).node_id(), key(RELAY).node_id());
        let stored = self.disks.get(&id).cloned().unwrap_or_default();
        let mut machine = References::new(
            ReferenceSettings::default(),
            key(host),
            host == RELAY,
            stored,
            [1; 32],
            now(),
        );
        if let Some(hub) = self.running.get_mut(&relay) {
            hub.handle(now(), ReferencesInput::PeerUp { peer: id, role: PeerRole::default() });
            let role = PeerRole { trusted: false, public: true };
            machine.handle(now(), ReferencesInput::PeerUp { peer: relay, role });
        }
        self.running.entry(id).or_insert(machine)
    }

    /// Performs every output, without a DHT, and returns the answer to a resolution.
    fn settle(&mut self) -> Option<Answer> {
        let (relay, mut last) = (key(RELAY).node_id(), None);
        while let Some((from, output)) =
            self.running.iter_mut().find_map(|(id, it)| Some((*id, it.poll_output()?)))
        {
            match output {
                ReferencesOutput::Persist(write) => {
                    self.disks.entry(from).or_default().apply(write)
                }
                ReferencesOutput::Send { to, note: ReferenceMessage::Announce(it) }
                    if to == relay =>
                {
                    self.running.get_mut(&to)?.handle_members_announcement(now(), from, &it);
                }
                ReferencesOutput::Send { to, note } => {
                    self.running.get_mut(&to)?.handle(now(), ReferencesInput::Note { from, note })
                }
                ReferencesOutput::Find(slot) => {
                    let found =
                        ReferencesInput::Found { slot, values: Vec::new(), replicas: 0, agreed: 0 };
                    self.running.get_mut(&from)?.handle(now(), found);
                }
                ReferencesOutput::Reply { answer, .. } => last = answer.ok(),
                _ => {}
            }
        }
        last
    }
}
