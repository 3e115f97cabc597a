//! Who has received a change.

use homing_types::RelayRef;

/// What a command has learnt while it published, beyond its result.
#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// The relays that have the change.
    pub receipts: Vec<Receipt>,
    /// Why no relay has answered, one phrase for each.
    pub silences: Vec<String>,
    /// Whether a rotation or a delegate's revocation waits until the fleet has been heard.
    pub is_held_back: bool,
    /// What else was signed or dropped on the way, one sentence each.
    pub notes: Vec<String>,
}

/// A relay's word that it has a change.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// The relay that has answered.
    pub relay: RelayRef,
    /// The nodes connected to it that have the change too.
    pub synced: u32,
    /// All nodes of the fleet that are connected to it.
    pub connected: u32,
}
