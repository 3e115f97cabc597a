//! Moves connections from a failing direct path to the relay, and back.
//!
//! ```text
//! iroh ◄──► 127.0.0.1:E entry ◄── frames, through the relay ──► the peer's entry ◄──► iroh
//! ```
//! iroh keeps a direct path until it has been silent for 15 s, and what was sent on it waits as long.
//! It only closes one early for another direct path. A *detour* is therefore the way through the
//! relay, shown to iroh as a direct path to a loopback [`entry`]. Every node lists its entry among its
//! addresses, and a peer binds it when it is needed. One of the [`punches`] then opens the path, and
//! the [`selector`] picks it.
//!
//! [`crate::choice`] decides, and [`peer`] acts. See decision 012.

pub(crate) mod entry;
mod left_paths;
mod migrations;
mod peer;
mod punches;
mod readings;
mod rescue;
pub(crate) mod selector;
pub(crate) mod table;
pub(crate) mod wire;

use std::net::SocketAddr;
use std::sync::Arc;

use homing_os::clock;
use homing_types::Mono;
use iroh::EndpointId;
use iroh::endpoint::Connection;

use self::table::Peer;
use self::wire::{Frame, Signal};
use crate::doors::instance_of;
use crate::shared::Shared;
use crate::tasks::Tasks;

/// Starts to take frames from the relays and requests for punches.
pub(crate) fn spawn(shared: &Arc<Shared>, tasks: &Tasks) {
    tasks.spawn(punches::run(shared.clone()));
    let weak = Arc::downgrade(shared);
    shared.relays.offer_packets(Box::new(move |from, packet| {
        let Some(frame) = Frame::decode(packet) else { return false };
        if let Some(shared) = weak.upgrade() {
            receive(&shared, from, frame);
        }
        true
    }));
}

/// Looks after the paths of a connection of the main door, until it closes.
pub(crate) fn watch(shared: &Arc<Shared>, connection: &Connection) {
    rescue::watch(shared, connection);
    let endpoint = connection.remote_id();
    let mut peers = shared.detours.peers.lock();
    let peer = peers.entry(endpoint).or_insert_with(|| {
        let peer = Arc::new(Peer::default());
        shared.detours.tasks.spawn(peer::run(shared.clone(), endpoint, peer.clone()));
        peer
    });
    peer.added.lock().push(connection.clone());
    peer.changed.notify_one();
}

/// Returns whether the main door lists an address only for the sake of detours.
pub(crate) fn is_internal(main: EndpointId, address: SocketAddr) -> bool {
    address == entry::address(main) || punches::is_shown(address)
}

fn receive(shared: &Shared, from: EndpointId, frame: Frame<'_>) {
    let Some(peer) = shared.detours.peer(from) else { return };
    match frame {
        Frame::Packets { stride, bytes } => {
            if let Some(entry) = &*peer.entry.lock() {
                entry.deliver(stride, bytes);
            }
        }
        Frame::Signal(_) if !shared.admission.holds(instance_of(from)) => {}
        // The answer would overtake acknowledgements that are only waiting here.
        Frame::Signal(Signal::Ask(_)) if shared.crowd.behind_for().is_some() => {}
        Frame::Signal(Signal::Ask(number)) => {
            send(shared, from, Frame::Signal(Signal::Answer(number)))
        }
        Frame::Signal(Signal::Answer(number)) => {
            peer.choice.lock().on_answer(clock::since_boot(), Mono(number));
            peer.changed.notify_one();
        }
        Frame::Signal(Signal::Stay(fault, length)) => {
            peer.choice.lock().on_told(clock::since_boot(), fault, length);
            peer.changed.notify_one();
        }
    }
}

fn send(shared: &Shared, to: EndpointId, frame: Frame<'_>) {
    shared.relays.send_packet(to, frame.encode().into());
}
