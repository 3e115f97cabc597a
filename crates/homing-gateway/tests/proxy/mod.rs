//! The gateway as ordinary and as hostile clients see it.

mod base;
mod clients;
mod hostile;
mod kept;
mod replicas;
