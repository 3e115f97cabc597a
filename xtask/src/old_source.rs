//! Type-checks the Rust programs of a released commit against today's crates.
//!
//! It gives the compiler the libraries that the tests use. A cargo project of its own would compile
//! every dependency again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Deserialize;

use crate::output;
use crate::public_names::PROMISED;
use crate::run;
use crate::tally::Tally;

/// The file of each crate that a member of the workspace depends on, by its name in code.
pub struct Libraries(BTreeMap<String, PathBuf>);

#[derive(Deserialize)]
struct Metadata {
    workspace_members: Vec<String>,
    resolve: Graph,
}

#[derive(Deserialize)]
struct Graph {
    nodes: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    deps: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    pkg: String,
}

/// A message about something that cargo has built.
#[derive(Deserialize)]
struct Artifact {
    package_id: String,
    features: Vec<String>,
    filenames: Vec<PathBuf>,
}

impl Artifact {
    /// A macro is a shared object. One beside an rlib is for C, and rustc cannot read it.
    fn library(&self) -> Option<&PathBuf> {
        ["rlib", std::env::consts::DLL_EXTENSION].into_iter().find_map(|wanted| {
            self.filenames.iter().find(|file| file.extension().is_some_and(|end| end == wanted))
        })
    }
}

/// Lists the examples of the promised crates in a commit.
pub fn examples(root: &Path, commit: &str) -> Result<Vec<String>> {
    let mut git = run::program(root, "git", &["ls-tree", "--name-only", commit]);
    for name in PROMISED {
        git = git.arg(format!("crates/{name}/examples/"));
    }
    let main_file =
        |path: &str| if path.ends_with(".rs") { path.into() } else { format!("{path}/main.rs") };
    Ok(git.text()?.lines().map(main_file).collect())
}

impl Libraries {
    /// Compiles the libraries, unless a build of the tests has done so.
    pub fn build(root: &Path) -> Result<Self> {
        let format = "--message-format=json-render-diagnostics";
        let built = run::cargo(root, &["test", "--no-run", "--workspace", "--test=main", format]);
        let graph = ["metadata", "--format-version=1", "--filter-platform=host-tuple"];
        Self::select(&built.text()?, &run::cargo(root, &graph).text()?)
    }

    fn select(messages: &str, metadata: &str) -> Result<Self> {
        let Metadata { workspace_members, resolve } = serde_json::from_str(metadata)?;
        let mut artifacts: Vec<Artifact> =
            messages.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        // Cargo does not say which copy of a crate is for macros, but that one has fewer features.
        artifacts.sort_by_key(|artifact| artifact.features.len());
        let members = resolve.nodes.into_iter().filter(|node| workspace_members.contains(&node.id));
        let mut libraries = BTreeMap::new();
        for Dependency { name, pkg } in members.flat_map(|member| member.deps) {
            let copies = artifacts.iter().filter(|artifact| artifact.package_id == pkg);
            if let Some(file) = copies.rev().find_map(Artifact::library) {
                libraries.insert(name, file.clone());
            }
        }
        Ok(Self(libraries))
    }

    /// Checks programs, each given by its main file in the folder `source`.
    pub fn check(&self, source: &Path, programs: &[String]) -> Result<Tally> {
        let deps = std::env::current_exe()?.with_file_name("deps");
        let mut tally = Tally::default();
        for program in programs {
            let file = source.join(program);
            let package = file.ancestors().find(|folder| folder.join("Cargo.toml").is_file());
            let flags = ["--edition=2024", "--emit=metadata", "--cap-lints=allow", program];
            let mut rustc = run::program(source, "rustc", &flags)
                .arg(format!("-Ldependency={}", deps.display()))
                .env("CARGO_MANIFEST_DIR", package.unwrap_or(source))
                // The command line expects its default feature and its build script's output.
                .arg("--cfg=feature=\"evm\"")
                .env("HOMING_BUILD", "")
                .env("CARGO_PKG_VERSION", env!("CARGO_PKG_VERSION"));
            for (name, library) in &self.0 {
                rustc = rustc.arg(format!("--extern={name}={}", library.display()));
            }
            let compiles = rustc.stream()?.success;
            output::line(&format!("{program} ... {}", if compiles { "ok" } else { "FAILED" }));
            tally += Tally::one(compiles);
        }
        tally.not_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_the_version_and_copy_that_the_workspace_uses() {
        let metadata = r#"{"workspace_members": ["node"], "resolve": {"nodes": [
            {"id": "node", "deps": [{"name": "sha2", "pkg": "new"}]},
            {"id": "age", "deps": [{"name": "sha2", "pkg": "old"}]}]}}"#;
        let messages = r#"
            {"package_id": "new", "features": ["std"], "filenames": ["ours.rlib", "ours.so"]}
            {"package_id": "new", "features": ["std"], "filenames": ["build-script-build"]}
            {"package_id": "new", "features": [], "filenames": ["macros.rlib"]}
            {"package_id": "old", "features": ["std"], "filenames": ["old.rlib"]}"#;
        let Libraries(found) = Libraries::select(messages, metadata).unwrap();
        assert_eq!(found, [("sha2".into(), "ours.rlib".into())].into());
    }
}
