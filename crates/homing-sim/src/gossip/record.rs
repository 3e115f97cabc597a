//! The stand-in for records in gossip simulations. The core's tests cover real records.

use std::cmp::Ordering;
use std::sync::Arc;

use homing_dht::Value as _;
use homing_gossip::{Claim, InvalidValue, Value};
use homing_types::{Name, NodeId, Now, Seq, Wall};

use crate::dht::value::Token;

/// A [`Token`] that all nodes share, because each of them stores every record.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SimRecord(pub Arc<Token>);

impl Value for SimRecord {
    type Wire = SimRecord;
    type Unverified = SimRecord;

    fn parse(wire: &SimRecord) -> Result<(SimRecord, Claim), InvalidValue> {
        let claim = Claim { id: wire.signer(), rank: wire.sequence().into(), mark: wire.mark() };
        Ok((wire.clone(), claim))
    }

    fn verify(unverified: SimRecord, now: Now) -> Result<Self, InvalidValue> {
        match Token::verify(&unverified.0, now) {
            Ok(_) => Ok(unverified),
            Err(homing_dht::InvalidValue::Untimely) => Err(InvalidValue::Untimely),
            Err(_) => Err(InvalidValue::Forged),
        }
    }

    fn wire(&self) -> SimRecord {
        self.clone()
    }

    fn wire_len(wire: &SimRecord) -> usize {
        Token::wire_len(&wire.0)
    }

    fn signer(&self) -> NodeId {
        self.0.signer()
    }

    fn sequence(&self) -> Seq {
        self.0.sequence()
    }

    fn expires(&self) -> Wall {
        self.0.expires()
    }

    fn mark(&self) -> u64 {
        self.0.seal
    }

    fn name(&self) -> Option<&Name> {
        None
    }

    fn precedence(&self, other: &Self) -> Ordering {
        self.0.precedence(&other.0).then_with(|| other.mark().cmp(&self.mark()))
    }
}
