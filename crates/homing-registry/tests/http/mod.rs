//! Tests the registry over loopback HTTP with a real database and signatures.

mod attacks;
mod documents;
mod events;
mod federation;
mod formats;
mod ipns;
mod keys;
mod lookups;
mod mesh;
mod middleware;
mod network_lookups;
mod owners;
mod support;
mod writes;
