//! Tests against anvil that no failure loses an anchor or sends it twice.

mod audit;
mod faults;
mod providers;
mod proxy;
mod rejected;
mod volume;
mod worker;
