//! `cargo xtask years` runs twenty real daemons through 400 days on a moved clock.
//!
//! The scenario is in `crates/homing/tests/flow/fleet/years.rs`; `test --all` runs it briefly.

use std::path::Path;

use anyhow::Result;

use crate::foreign::Tools;
use crate::report::Report;
use crate::tally::Tally;
use crate::{run, suites};

const TEST: &str = "flow::fleet::years::members_outlive";
/// The sizes, unless the environment sets them.
const SIZES: [(&str, &str); 3] = [
    ("HOMING_TEST_FLEET_SIZE", "20"),
    ("HOMING_TEST_FLEET_DAYS", "400"),
    ("HOMING_TEST_FLEET_STEP", "5"),
];

/// Tests `$HOMING_BIN`, which must be linked dynamically, or else a release build.
pub fn all(root: &Path) -> Result<bool> {
    let suite = suites::build_cli(root)?;
    let binary = run::binary(root, "release")?;
    let mut variables = Tools::from([("HOMING_TEST_BINARY", binary.into())]);
    variables
        .extend(SIZES.map(|(name, size)| (name, std::env::var_os(name).unwrap_or(size.into()))));
    let test = suite.command(&variables, &[TEST, "--show-output"]);
    let mut report = Report::default();
    report.part("years", || Tally::of_libtest(&test.stream()?).not_empty());
    Ok(report.finish())
}
