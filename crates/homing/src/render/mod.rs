//! Human-readable output: tables, relative times and abbreviations.
//!
//! Column order is stable across versions, and colour is never the only indicator of meaning.

pub(crate) mod table;
pub(crate) mod time;
pub(crate) mod words;
pub(crate) mod wrap;

pub(crate) use table::{Table, fields, fields_in};
