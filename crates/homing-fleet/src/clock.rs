//! The clocks of a signer. A test can move the wall clock, to let years pass.

use homing_base::Wall;
pub(crate) use homing_system::clock::since_boot;

/// Reads the wall clock.
pub(crate) fn wall() -> Wall {
    #[cfg(test)]
    if let Some(now) = crate::tests::world::signer_time() {
        return now;
    }
    homing_system::clock::wall()
}
