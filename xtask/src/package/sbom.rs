//! Lists the code in the binary as a CycloneDX 1.5 bill of materials and as licence notices.
//!
//! The graph comes from `cargo tree`, because `cargo metadata` includes crates that only the
//! features of other workspace members enable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::run;

/// Where Debian installs the licence of the C library in the static binary.
const MUSL_COPYRIGHT: &str = "/usr/share/doc/musl/copyright";
const LICENCE_PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// The direct dependencies of each crate, by package URL.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    license: Option<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
}

/// The crates that are linked into the binary for one target.
pub struct Dependencies {
    crates: Vec<Crate>,
    graph: Graph,
    lock_file: String,
    has_musl: bool,
}

impl Dependencies {
    pub fn read(root: &Path, target: &str) -> Result<Self> {
        let tree = [
            "tree",
            "--locked",
            "--package=homing",
            "--edges=normal,no-proc-macro",
            "--prefix=depth",
            "--target",
            target,
        ];
        let graph = parse_tree(&run::cargo(root, &tree).text()?);
        let metadata = ["metadata", "--locked", "--format-version=1", "--filter-platform", target];
        let Metadata { packages: mut crates } =
            serde_json::from_str(&run::cargo(root, &metadata).text()?)?;
        crates.retain(|entry| graph.contains_key(&entry.purl()));
        crates.sort_by_key(Crate::purl);
        let lock_file = fs::read_to_string(root.join("Cargo.lock"))?;
        Ok(Self { crates, graph, lock_file, has_musl: target.ends_with("musl") })
    }

    pub fn cyclonedx(&self) -> String {
        let all = self.crates.iter().map(|entry| self.component(entry));
        let (program, mut components): (Vec<_>, Vec<_>) =
            all.partition(|component| component["type"] == "application");
        components.extend(self.runtime().map(|(name, licence)| {
            json!({
                "type": "library", "name": name, "licenses": [{"expression": licence}]
            })
        }));
        let edges: Vec<_> =
            self.graph.iter().map(|(from, to)| json!({"ref": from, "dependsOn": to})).collect();
        let bom = json!({
            "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
            "metadata": {"component": program.first()},
            "components": components, "dependencies": edges,
        });
        format!("{bom:#}\n")
    }

    /// Lists every component, then each distinct licence text with the crates that ship it.
    pub fn notices(&self) -> Result<String> {
        let mut notices = String::from("Homing contains the following software.\n\n");
        notices.extend(self.runtime().map(|(name, licence)| format!("{name}: {licence}\n")));
        let mut texts = BTreeMap::<String, BTreeSet<&str>>::new();
        if self.has_musl
            && let Ok(text) = fs::read_to_string(MUSL_COPYRIGHT)
        {
            texts.entry(text).or_default().insert("musl");
        }
        for entry in &self.crates {
            let licence = entry.licence().unwrap_or_else(|| "see below".into());
            let source =
                entry.repository.as_ref().map(|url| format!(" <{url}>")).unwrap_or_default();
            notices += &format!("{} {}: {licence}{source}\n", entry.name, entry.version);
            for text in entry.licence_texts()? {
                texts.entry(text).or_default().insert(&entry.name);
            }
        }
        for (text, names) in texts {
            notices += &format!("\n==== {} ====\n\n{text}\n", Vec::from_iter(names).join(", "));
        }
        Ok(notices)
    }

    /// Returns the names and licences of the linked libraries that are not crates.
    fn runtime(&self) -> impl Iterator<Item = (&str, &str)> {
        [("rust-std", "MIT OR Apache-2.0")]
            .into_iter()
            .chain(self.has_musl.then_some(("musl", "MIT")))
    }

    fn component(&self, entry: &Crate) -> Value {
        let mut component = json!({
            "type": if entry.name == "homing" { "application" } else { "library" },
            "bom-ref": entry.purl(), "purl": entry.purl(),
            "name": entry.name, "version": entry.version,
        });
        if let Some(licence) = entry.licence() {
            component["licenses"] = json!([{"expression": licence}]);
        }
        if let Some(checksum) = self.checksum(entry) {
            component["hashes"] = json!([{"alg": "SHA-256", "content": checksum}]);
        }
        component
    }

    fn checksum(&self, entry: &Crate) -> Option<&str> {
        let start = format!("\nname = \"{}\"\nversion = \"{}\"\n", entry.name, entry.version);
        let table = self.lock_file.split("[[package]]").find(|table| table.starts_with(&start))?;
        table.lines().find_map(|line| line.strip_prefix("checksum = \"")?.strip_suffix('"'))
    }
}

impl Crate {
    fn purl(&self) -> String {
        purl(&self.name, &self.version)
    }

    /// Returns the SPDX expression. Old manifests write `OR` as a slash.
    fn licence(&self) -> Option<String> {
        Some(self.license.as_ref()?.split('/').map(str::trim).collect::<Vec<_>>().join(" OR "))
    }

    fn licence_texts(&self) -> Result<Vec<String>> {
        let files = fs::read_dir(self.manifest_path.with_file_name(""))?.flatten().filter(|file| {
            let name = file.file_name().to_string_lossy().to_uppercase();
            LICENCE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        });
        let contents = files.filter_map(|file| fs::read(file.path()).ok());
        Ok(contents.map(|bytes| String::from_utf8_lossy(&bytes).trim().replace('\r', "")).collect())
    }
}

fn purl(name: &str, version: &str) -> String {
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

/// Parses lines such as `2serde v1.0.0 (*)`, which start with their depth.
fn parse_tree(tree: &str) -> Graph {
    let parse = |line: &str| {
        let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit())?);
        let (name, rest) = rest.split_once(" v")?;
        Some((depth.parse().ok()?, purl(name, rest.split(' ').next()?)))
    };
    let (mut graph, mut ancestors) = (Graph::new(), Vec::<String>::new());
    for (depth, purl) in tree.lines().filter_map(parse) {
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            graph.entry(parent.clone()).or_default().insert(purl.clone());
        }
        graph.entry(purl.clone()).or_default();
        ancestors.push(purl);
    }
    graph
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_tree_becomes_direct_dependencies() {
        let graph = super::parse_tree("0a v1 (/src)\n1b v2\n2c v3+x\n1d v4\n2b v2 (*)\n");
        let of = |name| Vec::from_iter(&graph[&format!("pkg:cargo/{name}")]);
        assert_eq!(of("a@1"), ["pkg:cargo/b@2", "pkg:cargo/d@4"]);
        assert_eq!(of("b@2"), ["pkg:cargo/c@3%2Bx"]);
        assert_eq!(of("d@4"), ["pkg:cargo/b@2"]);
    }
}
