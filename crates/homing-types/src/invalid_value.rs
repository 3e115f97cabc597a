//! The verdict that the DHT and gossip share.

/// The reason why the DHT or gossip rejects a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidValue {
    /// The value cannot be decoded or is too long.
    Malformed,
    /// The signature is invalid or from the wrong key.
    Forged,
    /// Expired, or from the future.
    Untimely,
}
