//! Agent cards: reading, canonical form, signatures, listing, fetching from honest and hostile servers.

mod fetching;
mod format;
mod guarding;
mod hostile;
mod listing;
mod signing;
mod support;
mod tunnel;
