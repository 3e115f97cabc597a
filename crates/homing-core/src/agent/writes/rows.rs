//! Which row a write changes, and whether it may wait or be lost.

use crate::Write;
use crate::audit::witness::WitnessWrite;
use crate::io::{MessageWrite, Outgoing, Placement, ReferenceWrite};

/// Names the row that a write replaces or deletes; `None` if it appends a row.
pub(super) fn row(write: &Write) -> Option<String> {
    use {MessageWrite as M, ReferenceWrite as R};
    Some(match write {
        Write::OwnRecord(record) | Write::Record(record) => format!("record {}", record.node_id()),
        Write::ForgetRecord(peer) => format!("peer {peer}"),
        Write::Statement(s) => format!("statement {} {}", s.from.node_id(), s.to),
        Write::ShareOffers(_) => "share offers".to_owned(),
        Write::Alias { name, .. } => format!("alias {name}"),
        Write::Pin { name, .. } => format!("pin {name}"),
        Write::LastAddresses { peer, .. } => format!("addresses {peer}"),
        Write::LastSeen { peer, .. } => format!("last seen {peer}"),
        Write::DhtContacts(_) => "contacts".to_owned(),
        Write::GossipEntry { record, .. } => format!("gossip {}", record.node_id()),
        Write::ForgetGossip(peer) => format!("gossip {peer}"),
        Write::Message(M::Outgoing(message)) => format!("outbox {}", message.number),
        Write::Message(M::ForgetOutgoing(number)) => format!("outbox {number}"),
        Write::Message(M::InboxId(_)) => "inbox id".to_owned(),
        Write::Message(M::Incoming(message)) => format!("inbox {}", message.number),
        Write::Message(M::ForgetIncoming(number)) => format!("inbox {number}"),
        Write::Message(M::Seen(seen)) => format!("seen {} {}", seen.from, seen.id),
        Write::Message(M::ForgetSeen(from, id)) => format!("seen {from} {id}"),
        Write::Message(M::Subscriber(peer, topic, _) | M::ForgetSubscriber(peer, topic)) => {
            format!("subscriber {peer} {topic}")
        }
        Write::Reference(R::Own(own)) => format!("own reference {}", own.reference.point()),
        Write::Reference(R::ForgetOwn { owner, name }) => {
            format!("own reference {}", name.point(owner))
        }
        Write::Reference(R::Known(known)) => format!("reference {}", known.slot.key),
        Write::Reference(R::Forget(slot)) => format!("reference {}", slot.key),
        Write::Fleet(write) => format!("fleet {:?}", write.key),
        Write::Witness(WitnessWrite::Head { origin, .. }) => format!("head {origin}"),
        Write::Evidence { .. } | Write::Reference(R::Version { .. }) | Write::Witness(_) => {
            return None;
        }
    })
}

/// Returns whether the write only tidies the outbox, and so can wait for the next commit. If a crash
/// loses it, the sender asks again, and the receiver recognises the message.
pub(super) fn may_linger(write: &Write) -> bool {
    matches!(
        write,
        Write::Message(
            MessageWrite::ForgetOutgoing(_)
                | MessageWrite::Outgoing(Outgoing { placement: Placement::Delivered(_), .. })
        )
    )
}

/// Returns whether losing the write breaks no promise to a user or peer.
pub(super) fn is_cache(write: &Write) -> bool {
    match write {
        Write::Reference(ReferenceWrite::Known(known)) => known.kept.is_none(),
        Write::Record(_)
        | Write::ForgetRecord(_)
        | Write::Evidence { .. }
        | Write::LastSeen { .. }
        | Write::GossipEntry { .. }
        | Write::ForgetGossip(_)
        | Write::Message(MessageWrite::ForgetSeen(..) | MessageWrite::ForgetSubscriber(..))
        | Write::Reference(ReferenceWrite::Forget(_) | ReferenceWrite::Version { .. }) => true,
        _ => false,
    }
}
