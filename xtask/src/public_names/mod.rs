//! Compares each promised crate with its `public-names.txt`, which may only grow.
//!
//! ```text
//! files ─► source (modules, macros) ─► exports (public paths) ─► listing ─► `PATH: FACT` lines
//! ```
//! The names are read from the source, because rustdoc's JSON needs a nightly compiler and a build.
//! So the lists lack `Send` and `Sync`, the features that an item needs, and the members of types
//! that have no public path.
//!
//! A `#[doc(hidden)]` name needs no line and is not promised, unless it already has one.

mod attributes;
mod exports;
mod listing;
mod macros;
mod resolver;
mod signature;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use self::listing::Listing;
use self::source::Source;
use crate::tidy::{File, Tree};

/// The crates whose public items keep compiling, each after those that it depends on.
pub const PROMISED: [&str; 3] = ["homing-base", "homing-api", "homing-node"];

/// The lists, and what the source offers today.
struct Comparison<'a> {
    listed: BTreeSet<&'a str>,
    current: Listing,
}

/// Finds every difference between the source and the lists.
pub fn differences(tree: &Tree) -> Vec<String> {
    match Comparison::of(&tree.files) {
        Ok(comparison) => comparison.differences(),
        Err(error) => vec![format!("{error:#}")],
    }
}

/// Adds the new names to the lists, unless a change is refused. Returns whether it did.
pub fn update(root: &Path) -> Result<bool> {
    let tree = Tree::read(root)?;
    let comparison = Comparison::of(&tree.files)?;
    let refusals = comparison.refusals();
    if !refusals.is_empty() {
        eprintln!("error: the lists were not changed\n  {}", refusals.join("\n  "));
        return Ok(false);
    }
    for name in PROMISED {
        std::fs::write(root.join(list_path(name)), comparison.updated_list(name))?;
    }
    for line in comparison.unlisted() {
        println!("added {line}");
    }
    Ok(true)
}

/// Finds crates whose header does not say whether they are promised or internal.
pub fn headers(tree: &Tree) -> Vec<String> {
    tree.files.iter().filter_map(header_finding).collect()
}

fn header_finding(file: &File) -> Option<String> {
    let path = &file.path;
    let folder = path.strip_suffix("/src/lib.rs").or(path.strip_suffix("/src/main.rs"))?;
    let name = folder.strip_prefix("crates/")?;
    let status = if PROMISED.contains(&name) { "promised" } else { "internal" };
    let phrase = format!("This crate is {status}:");
    let header: String = file.text.lines().map_while(|line| line.strip_prefix("//!")).collect();
    (!header.contains(&phrase)).then(|| format!("{path}: add `{phrase} …` to the header"))
}

fn list_path(name: &str) -> String {
    format!("crates/{name}/public-names.txt")
}

impl<'a> Comparison<'a> {
    fn of(files: &'a [File]) -> Result<Self> {
        let paths = PROMISED.map(list_path);
        let lists = files.iter().filter(|file| paths.contains(&file.path));
        let listed = lists.flat_map(|file| file.text.lines()).collect();
        let crates = PROMISED.map(|name| name.replace('-', "_"));
        let source = Source::read(files, &crates)?;
        let current = Listing::of(&source, &exports::find(&source, &crates, &listed));
        Ok(Self { listed, current })
    }

    fn unlisted(&self) -> impl Iterator<Item = &str> {
        self.current.visible.iter().map(String::as_str).filter(|line| !self.listed.contains(line))
    }

    /// Describes the changes that break programs, or that would make the next field do so.
    fn refusals(&self) -> Vec<String> {
        let lost = self.listed.iter().filter(|line| !self.current.contains(line));
        let mut findings: Vec<_> = lost.map(|line| format!("removed or changed: {line}")).collect();
        if !findings.is_empty() {
            findings.push("help: restore these, and give the new form a new name".into());
        }
        for (path, _) in self.unlisted().filter_map(|line| line.split_once(": struct")) {
            if !self.current.contains(&format!("{path}: non_exhaustive")) {
                findings.push(format!("{path} is a new struct: mark it `#[non_exhaustive]`"));
            }
        }
        findings
    }

    fn differences(&self) -> Vec<String> {
        let mut findings = self.refusals();
        findings.extend(self.unlisted().map(|line| format!("not listed: {line}")));
        if self.unlisted().next().is_some() {
            findings.push(
                "help: make these `pub(crate)` or `#[doc(hidden)]`, or promise them with \
                 `cargo xtask public-names`"
                    .into(),
            );
        }
        findings
    }

    fn updated_list(&self, name: &str) -> String {
        let prefix = format!("{}::", name.replace('-', "_"));
        let all = self.listed.iter().copied().chain(self.unlisted());
        let lines: BTreeSet<_> = all.filter(|line| line.starts_with(&prefix)).collect();
        lines.into_iter().flat_map(|line| [line, "\n"]).collect()
    }
}
