//! The single source of time for the HTTP layer.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use homing_types::{Mono, Now, Wall};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Reads the monotonic and wall clocks.
pub(super) fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono: mono(), wall: Wall::default().after(wall) }
}

/// Returns the time since the first call.
pub(super) fn mono() -> Mono {
    Mono::default().after(START.elapsed())
}
