//! What the daemon does for the DHT besides running it: choosing its mode and watching its health.

pub(crate) mod choice;
pub(crate) mod setting;
pub(crate) mod watch;
