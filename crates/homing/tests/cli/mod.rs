//! Tests what the command line prints: help, errors, options and the lab, and never a secret.

mod errors;
mod help;
mod help_pages;
mod lab;
mod options;
mod secrets;
