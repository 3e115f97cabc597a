//! The library behind `homing lab`, which simulates fleets in the [`crate::dht`] network.
//!
//! A [`fleet`] describes the scenario, a [`trial`] simulates one seed, and a [`run`] executes
//! trials in parallel. [`table`], [`plan`] and [`report`] present the results.

pub mod events;
pub mod fleet;
pub mod limits;
pub mod plan;
pub mod relays;
pub mod report;
pub mod run;
pub mod strategy;
pub mod table;
pub mod trial;

pub use crate::dht::sessions::{Lifetimes, Model};
pub use crate::span::Span;
pub use events::{Change, EventLog};
pub use fleet::{Fleet, FleetError};
pub use plan::{Advice, Requirements, Weights};
pub use run::{Job, Progress, Run, RunError, RunOptions};
pub use strategy::Strategy;
pub use trial::{Figures, Stop, Trial, play};
