//! Tests of several agents connected in memory.

mod cards;
mod finding;
mod gossiping;
mod handshakes;
mod instances;
mod links;
mod lookups;
mod predicting;
mod world;
