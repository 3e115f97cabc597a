//! What the daemon does for the DHT besides running it: choosing its mode and watching its health.

pub mod choice;
pub mod setting;
pub mod watch;
