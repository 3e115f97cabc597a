//! Rules that keep the tests quick to build and steady on a busy machine.

use std::collections::BTreeMap;

use super::{File, Tree};

/// The line after which a file's tests run alone.
const TIMED_MODULE: &str = "mod timed {";

/// Finds crates with more than one integration test program.
pub fn one_program(tree: &Tree) -> Vec<String> {
    let mut programs = BTreeMap::<&str, Vec<&str>>::new();
    for file in tree.rust("") {
        let Some((package, rest)) = file.path.split_once("/tests/") else { continue };
        // Cargo builds `tests/NAME.rs` and `tests/NAME/main.rs`.
        let is_root = rest.split_once('/').is_none_or(|(_, inner)| inner == "main.rs");
        if is_root && !package.contains("/src") {
            programs.entry(package).or_default().push(rest);
        }
    }
    let several = programs.into_iter().filter(|(_, roots)| roots.len() > 1);
    several.map(|(package, roots)| format!("{package}/tests: {}", roots.join(", "))).collect()
}

/// Finds deadlines and upper bounds on elapsed time outside timed tests.
pub fn real_time(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for file in tests(tree) {
        let timed = file.text.lines().position(|line| line == TIMED_MODULE).unwrap_or(usize::MAX);
        let bounds = ["elapsed() <", "Instant::now() <", "Instant::now() >"];
        for (number, line) in file.code().take_while(|(number, _)| *number <= timed) {
            let bound = bounds.iter().find(|bound| line.contains(**bound));
            findings.extend(bound.map(|bound| format!("{}:{number}: {bound}", file.path)));
        }
    }
    findings
}

/// Finds sockets that are bound only to learn a free port.
pub fn released_ports(tree: &Tree) -> Vec<String> {
    let released = [":0\").unwrap().local_addr()", ":0\").await.unwrap().local_addr()"];
    tests(tree).flat_map(|file| file.mentions(&released)).collect()
}

fn tests(tree: &Tree) -> impl Iterator<Item = &File> {
    let is_test = |file: &&File| file.is_test() && !file.path.contains("/benches/");
    tree.rust("crates/").filter(is_test)
}
