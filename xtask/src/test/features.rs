//! Checks the builds without default features, with plain cargo as their users do.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use crate::tally::Tally;
use crate::{output, run};

/// Each is checked alone, because the program turns on the node's default features.
const PACKAGES: [&str; 2] = ["homing-node", "homing"];

/// Type-checks each package. A warning is a failure.
pub fn check(root: &Path) -> Result<Tally> {
    let args = ["check", "--quiet", "--locked", "--no-default-features", "--message-format=json"];
    let mut tally = Tally::default();
    for package in PACKAGES {
        let ended = run::cargo(root, &args).arg("--package").arg(package).quiet()?;
        // With `-Dwarnings` in RUSTFLAGS, cargo would compile every macro and build script again.
        let found: Vec<_> = ended.lines.iter().filter_map(|line| diagnostic(line)).collect();
        found.iter().for_each(|text| output::line(text));
        tally += Tally::one(ended.success && found.is_empty());
    }
    Ok(tally)
}

/// Returns the warning or error in a message from cargo.
fn diagnostic(line: &str) -> Option<String> {
    let message: Value = serde_json::from_str(line).ok()?;
    message["message"]["rendered"].as_str().map(str::to_owned)
}
