//! Pins the bytes of each protocol's messages in `spec/vectors`.

mod audit;
mod dht;
mod gossip;
mod mail;
mod mesh;
mod sessions;
#[path = "../../../homing-types/tests/formats/vectors_file.rs"]
mod vectors_file;
