//! Tests the formats through the public API, and replays the fuzz corpora.

mod corpus;
mod formats;
