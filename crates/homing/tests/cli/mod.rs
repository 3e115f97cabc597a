//! Tests what the command line prints: help, errors, options and the lab, and never a secret.

mod errors;
mod help;
mod lab;
mod options;
mod secrets;
