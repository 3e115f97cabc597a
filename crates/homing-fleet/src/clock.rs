//! The clocks of a signer. A test can move the wall clock, to let years pass.

pub(crate) use homing_os::clock::since_boot;
use homing_types::Wall;

/// Reads the wall clock.
pub(crate) fn wall() -> Wall {
    #[cfg(test)]
    if let Some(now) = crate::tests::world::signer_time() {
        return now;
    }
    homing_os::clock::wall()
}
