//! Checks repository conventions that the compiler and clippy cannot.
//!
//! Each [`Rule`] is a heuristic over manifests and source text, and prefers missing a violation to
//! reporting a false one.

mod agent;
mod code;
mod conformance;
mod crates;
mod figures;
mod imports;
mod markdown;
mod prose;
mod testing;
#[cfg(test)]
mod tests;
mod tree;

use std::path::Path;

use anyhow::Result;

use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, run};
pub use tree::{File, Tree};

struct Rule {
    name: &'static str,
    reason: &'static str,
    check: fn(&Tree) -> Vec<String>,
}

const RULES: &[Rule] = &[
    Rule {
        name: "import cycles",
        reason: "files that import each other cannot be understood separately",
        check: imports::cycles,
    },
    Rule {
        name: "crate size",
        reason: "a crate compiles on one core, so split one of the shell that exceeds 20,000 lines",
        check: crates::size,
    },
    Rule {
        name: "small agent",
        reason: "`Agent` only composes; state and behaviour belong to one of its parts",
        check: agent::size,
    },
    Rule {
        name: "contract",
        reason: "the core's protocols import `io`, so `io` and the formats below it must not import them",
        check: imports::contract,
    },
    Rule {
        name: "one direction",
        reason: "dependencies only point down, as in ARCHITECTURE.md, so that crates compile side by side",
        check: crates::one_direction,
    },
    Rule {
        name: "allow-list",
        reason: "the crates without I/O must stay small enough to review, so each dependency needs a justification",
        check: crates::allow_list,
    },
    Rule {
        name: "siblings apart",
        reason: "protocols in homing-core must not import each other; only the agent composes them",
        check: crates::siblings_apart,
    },
    Rule {
        name: "one shell",
        reason: "a single file performs the core's outputs, which guarantees that Persist precedes Send",
        check: crates::one_shell,
    },
    Rule {
        name: "one clock",
        reason: "only one file of the shell reads the clock; other code takes the time as an argument",
        check: crates::one_clock,
    },
    Rule {
        name: "own infrastructure",
        reason: "Homing contacts only configured hosts, never a vendor's relays or DNS",
        check: code::own_infrastructure,
    },
    Rule {
        name: "silent libraries",
        reason: "stdout is an interface, so only binaries may write to it",
        check: code::silent_libraries,
    },
    Rule {
        name: "file length",
        reason: "split files over 600 lines, or explain in the header why the file is one thing",
        check: code::file_length,
    },
    Rule {
        name: "line length",
        reason: "no line of code exceeds 120 columns; continue literals with `\\`",
        check: code::line_length,
    },
    Rule {
        name: "unfinished code",
        reason: "a stub panics, and a disabled test is not counted as skipped",
        check: code::unfinished,
    },
    Rule {
        name: "typed errors",
        reason: "rewording a message must not change behaviour",
        check: code::typed_errors,
    },
    Rule {
        name: "module headers",
        reason: "each file starts with a summary of its purpose",
        check: code::module_headers,
    },
    Rule {
        name: "one test program",
        reason: "each one is linked separately, so a crate's integration tests are modules of one",
        check: testing::one_program,
    },
    Rule {
        name: "real time",
        reason: "wait with `homing_testing::until`; only tests in `mod timed` may limit a time",
        check: testing::real_time,
    },
    Rule {
        name: "released ports",
        reason: "another test may be given a released port; use `homing_testing::ReservedPort`",
        check: testing::released_ports,
    },
    Rule {
        name: "figures",
        reason: "copied measurements go stale; link to docs/figures.md instead",
        check: figures::copies,
    },
    Rule {
        name: "conformance",
        reason: "all SDKs must support every operation of the local API",
        check: conformance::coverage,
    },
    Rule {
        name: "links",
        reason: "relative links and their anchors must resolve",
        check: markdown::links,
    },
    Rule {
        name: "decisions",
        reason: "a decision is cited by its number",
        check: prose::decisions,
    },
    Rule {
        name: "changelog",
        reason: "each release must list the steps needed to upgrade",
        check: prose::changelog,
    },
    Rule {
        name: "one version",
        reason: "the program, the Python package and the changelog are released together",
        check: prose::one_version,
    },
    Rule {
        name: "reference",
        reason: "programs match on these codes, so the reference must be complete and accurate",
        check: prose::reference,
    },
    Rule {
        name: "machine traces",
        reason: "the repository must not depend on local paths or package registry hosts",
        check: prose::machine_traces,
    },
];

/// Runs all checks, continuing after failures, and returns whether they passed.
pub fn all(root: &Path) -> Result<bool> {
    let mut report = Report::default();
    check(root, &mut report);
    Ok(report.finish())
}

/// Checks the rules, and the spelling as `typos.toml` describes.
pub fn check(root: &Path, report: &mut Report) {
    report.part("tidy", || check_rules(root));
    let Some(typos) = foreign::install_linter(root, "typos") else {
        return report.skip("typos", "it could not be installed");
    };
    let typos = run::program(root, &typos.to_string_lossy(), &["--format=brief"]);
    report.part("typos", || Ok(Tally::one(typos.stream()?.success)));
}

/// Checks every rule; each counts as one.
fn check_rules(root: &Path) -> Result<Tally> {
    let tree = Tree::read(root)?;
    let mut tally = Tally::default();
    for rule in RULES {
        let findings = (rule.check)(&tree);
        tally += Tally::one(findings.is_empty());
        let verdict = if findings.is_empty() { "ok" } else { "BROKEN" };
        println!("{:<20} {verdict}", rule.name);
        if !findings.is_empty() {
            println!("  why: {}", rule.reason);
        }
        for finding in findings {
            println!("  {finding}");
        }
    }
    Ok(tally)
}
