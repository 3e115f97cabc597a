//! Decides from the table of areas which tests run, and refuses a table that would lose one.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::areas::{FILE, Row, STAGE, STAGES, Stage, Tier};
use super::needs::Need;
use super::options::Options;
use crate::suites::{CLI, LAB, TIMED};

/// The table, and the part of it that the command line asks for.
pub struct Selection {
    rows: Vec<Row>,
    is_all: bool,
    areas: Vec<String>,
}

/// The selected tests of one suite, by how they run.
#[derive(Debug, Default)]
pub struct Tests {
    pub on_debug: Vec<String>,
    pub on_release: Vec<String>,
    pub timed: Vec<String>,
    /// How many more `--all` would run.
    pub deferred: usize,
}

impl Selection {
    pub fn new(rows: Vec<Row>, options: &Options) -> Result<Self> {
        let known: BTreeSet<_> = rows.iter().map(|row| row.area.as_str()).collect();
        for area in &options.areas {
            ensure!(
                known.contains(area.as_str()),
                "there is no area `{area}`; choose one of: {}",
                Vec::from_iter(known).join(", ")
            );
        }
        Ok(Self { rows, is_all: options.is_all, areas: options.areas.clone() })
    }

    /// Returns what the selected tests need.
    pub fn needs(&self) -> BTreeSet<Need> {
        self.rows.iter().filter(|row| self.runs(row)).flat_map(|row| row.needs.clone()).collect()
    }

    /// Returns the suites of the selected areas, or `None` for the whole workspace.
    pub fn suites(&self) -> Option<BTreeSet<&str>> {
        if self.areas.is_empty() {
            return None;
        }
        let rows = self.rows.iter().filter(|row| self.is_in_area(row));
        let mut suites: BTreeSet<_> = rows.map(|row| row.suite.as_str()).collect();
        // These run the binary, which cargo builds along with the tests of the command line.
        if suites.remove(STAGE) || suites.contains(LAB) {
            suites.insert(CLI);
        }
        Some(suites)
    }

    pub fn has(&self, wanted: Stage) -> bool {
        let runs = |name| self.row_of(STAGE, name).is_some_and(|row| self.runs(row));
        STAGES.into_iter().any(|(name, stage)| stage == wanted && runs(name))
    }

    /// Returns the stages that `--all` would add.
    pub fn deferred_stages(&self) -> impl Iterator<Item = &str> {
        let stages = self.rows.iter().filter(|row| row.suite == STAGE && self.is_in_area(row));
        stages.filter(|row| !self.runs(row)).map(|row| row.prefix.as_str())
    }

    /// Takes each suite with the names of its tests, and returns the selected ones in that order.
    pub fn assign(&self, suites: &[(&str, Vec<String>)]) -> Result<Vec<Tests>> {
        self.check(suites)?;
        Ok(suites.iter().map(|(suite, names)| self.tests_of(suite, names)).collect())
    }

    /// Fails if a test has no row, or a row has no test.
    fn check(&self, suites: &[(&str, Vec<String>)]) -> Result<()> {
        let stages = (STAGE, STAGES.map(|(name, _)| name.to_owned()).to_vec());
        let mut problems = Vec::new();
        let mut used = BTreeSet::new();
        for (suite, names) in suites.iter().chain([&stages]) {
            for name in names {
                if let Some(row) = self.row_of(suite, name) {
                    used.insert(row.line);
                } else {
                    problems.push(format!("{FILE}: add `{suite} {name}` to an area"));
                }
            }
        }
        // The suites of other areas may not have been built.
        for row in self.rows.iter().filter(|row| self.is_in_area(row)) {
            let Row { line, suite, prefix, .. } = row;
            if !used.contains(line) {
                problems.push(format!("{FILE}:{line}: no test is left for `{suite} {prefix}`"));
            }
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n  "));
        Ok(())
    }

    fn tests_of(&self, suite: &str, names: &[String]) -> Tests {
        let mut tests = Tests::default();
        for name in names {
            let Some(row) = self.row_of(suite, name) else { continue };
            if !self.is_in_area(row) {
                continue;
            }
            let is_timed = name.contains(TIMED);
            // A timed test partly measures the machine, so no row can put it in the gate.
            if !self.runs(row) || (is_timed && !self.is_all) {
                tests.deferred += 1;
            } else if is_timed {
                tests.timed.push(name.clone());
            } else if row.needs.contains(&Need::Release) {
                tests.on_release.push(name.clone());
            } else {
                tests.on_debug.push(name.clone());
            }
        }
        tests
    }

    /// Finds the row with the longest prefix of a test's name.
    fn row_of(&self, suite: &str, name: &str) -> Option<&Row> {
        let fits = |row: &&Row| row.suite == suite && name.starts_with(&row.prefix);
        self.rows.iter().filter(fits).max_by_key(|row| row.prefix.len())
    }

    fn is_in_area(&self, row: &Row) -> bool {
        self.areas.is_empty() || self.areas.contains(&row.area)
    }

    fn runs(&self, row: &Row) -> bool {
        self.is_in_area(row) && (row.tier == Tier::Gate || (self.is_all && row.tier == Tier::All))
    }
}
