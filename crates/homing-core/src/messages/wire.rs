//! The messaging wire format: deterministic CBOR in mesh message 15 (`spec/12-messages.md`).
//!
//! ```text
//! 1 Deliver [envelope…]     2 Receipts [{id, verdict}…]     3 Topics [{topic, keep}…] inbox
//! 4 Check inbox [id…]       5 Taken inbox [id…]              6 Kept inbox topic
//! ```
//! There is no sender field because the link authenticates the sender.

use homing_types::cbor::{self, CborError};
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::{MessageId, Topic};
use minicbor::{Decode, Encode};

use super::limits::{
    BATCH_MAX, BODY_BYTES_MAX, COPIES_PEER_MAX, FILE_NAME_BYTES_MAX, OVERHEAD_BYTES, TOPICS_MAX,
};
use crate::io::{Envelope, FileOffer, InboxId, MessageKind, Subscription, Verdict};

/// A message of the messaging protocol.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Mail {
    /// Messages in order, 1 to [`BATCH_MAX`]. Answered by one [`Mail::Receipts`].
    #[n(1)]
    Deliver(#[n(0)] Vec<Envelope>),
    /// Verdicts on delivered messages, also sent when the state of a download changes.
    #[n(2)]
    Receipts(#[n(0)] Vec<Receipt>),
    /// The sender's complete subscription list, and its inbox if that has a name. It replaces the
    /// previous list, except for the persistent subscriptions that were made for another inbox.
    #[n(3)]
    Topics(#[n(0)] Vec<Subscription>, #[n(1)] Option<InboxId>),
    /// Asks which of the messages that were delivered to this inbox have been taken. Answered by
    /// [`Mail::Taken`].
    #[n(4)]
    Check(#[n(0)] InboxId, #[n(1)] Vec<MessageId>),
    /// The present inbox, and messages that programs have taken from it. Sent only to a peer that
    /// has sent [`Mail::Check`].
    #[n(5)]
    Taken(#[n(0)] InboxId, #[n(1)] Vec<MessageId>),
    /// Reminds the receiver of a persistent subscription that it has made for this inbox.
    #[n(6)]
    Kept(#[n(0)] InboxId, #[n(1)] Topic),
}

/// The receiver's verdict on one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Receipt {
    /// The message ID.
    #[n(1)]
    pub id: MessageId,
    /// The delivery outcome.
    #[n(2)]
    pub verdict: Verdict,
    /// The inbox in which the message is waiting to be taken.
    #[n(3)]
    pub inbox: Option<InboxId>,
    /// Marks [`Verdict::Full`] as the refusal of an agent that is draining.
    #[n(4)]
    pub draining: Option<bool>,
    /// Marks [`Verdict::Accepted`] as the receipt for an event that nobody has subscribed to, and
    /// that was therefore discarded.
    #[n(5)]
    pub discarded: Option<bool>,
}

impl Receipt {
    /// Creates a receipt with nothing but a verdict.
    #[must_use]
    pub fn new(id: MessageId, verdict: Verdict) -> Self {
        Self { id, verdict, inbox: None, draining: None, discarded: None }
    }
}

/// Encodes a protocol message.
#[must_use]
pub fn encode(mail: &Mail) -> Vec<u8> {
    cbor::encode(mail)
}

/// Decodes a protocol message.
///
/// # Errors
/// If the input is not deterministic CBOR, has an unknown type or exceeds a limit.
pub fn decode(bytes: &[u8]) -> Result<Mail, CborError> {
    let mail = cbor::decode(bytes, MESSAGE_BYTES_MAX)?;
    let sound = match &mail {
        Mail::Deliver(list) => {
            (1..=BATCH_MAX).contains(&list.len()) && list.iter().all(is_well_formed)
        }
        Mail::Receipts(list) => (1..=BATCH_MAX).contains(&list.len()),
        Mail::Topics(list, _) => {
            list.len() <= TOPICS_MAX && list.windows(2).all(|w| w[0].topic < w[1].topic)
        }
        Mail::Check(_, ids) | Mail::Taken(_, ids) => ids.len() <= COPIES_PEER_MAX,
        Mail::Kept(..) => true,
    };
    if sound { Ok(mail) } else { Err(CborError::OutOfBounds) }
}

/// Checks that a body matches its kind. JSON is only checked for valid UTF-8.
#[must_use]
pub fn is_well_formed(parcel: &Envelope) -> bool {
    let Envelope { kind, topic, body, .. } = parcel;
    let is_event = matches!(kind, MessageKind::Event | MessageKind::Gap);
    body.len() <= BODY_BYTES_MAX
        && topic.is_some() == is_event
        && match kind {
            MessageKind::File => file_offer(body).is_some(),
            MessageKind::Gap => parcel.missed().is_some(),
            _ => std::str::from_utf8(body).is_ok(),
        }
}

/// Decodes the body of a file message.
#[must_use]
pub fn file_offer(body: &[u8]) -> Option<FileOffer> {
    let offer: FileOffer = cbor::decode(body, BODY_BYTES_MAX).ok()?;
    (1..=FILE_NAME_BYTES_MAX).contains(&offer.name.len()).then_some(offer)
}

/// Returns the size that a message counts for in byte limits, including overhead.
#[must_use]
pub(super) fn cost(parcel: &Envelope) -> usize {
    parcel.body.len() + OVERHEAD_BYTES
}
