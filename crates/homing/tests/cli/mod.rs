//! Tests what the command line prints: help, errors and the lab, and never a secret.

mod errors;
mod help;
mod lab;
mod secrets;
