//! The variables that a daemon leaves for itself when it restarts in place.

/// Holds the home directory of a daemon that has just restarted in place.
pub const RESTARTED: &str = "HOMING_RESTARTED";
/// Makes a daemon return to the settings of the previous start.
pub const ROLLBACK: &str = "HOMING_ROLLBACK";
