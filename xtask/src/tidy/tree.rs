//! Loads the repository's files and manifests for the rules.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::run;

/// One file of the repository.
pub struct File {
    /// Relative to the root, with `/`.
    pub path: String,
    pub text: String,
}

pub struct Tree {
    /// All files that git does not ignore.
    pub files: Vec<File>,
    pub workspace: Workspace,
}

/// The workspace's crates, from `cargo metadata`.
#[derive(Deserialize, Default)]
pub struct Workspace {
    packages: Vec<Package>,
}

/// One crate of the workspace.
#[derive(Deserialize)]
pub struct Package {
    pub name: String,
    /// All dependencies, including dev and build ones.
    pub dependencies: Vec<Dependency>,
}

/// A dependency declared in a manifest.
#[derive(Deserialize)]
pub struct Dependency {
    pub name: String,
    /// `dev`, `build`, or nothing for an ordinary one.
    pub kind: Option<String>,
}

impl Workspace {
    /// Runs `cargo metadata` offline.
    pub fn read(root: &Path) -> Result<Self> {
        let args = ["metadata", "--format-version", "1", "--no-deps", "--offline"];
        let ended = run::cargo(root, &args).quiet()?;
        ensure!(ended.success, "`cargo metadata` failed");
        serde_json::from_str(&ended.lines.join("\n")).context("reading `cargo metadata`")
    }

    pub fn package(&self, name: &str) -> Option<&Package> {
        self.packages.iter().find(|p| p.name == name)
    }

    #[cfg(test)]
    pub fn of(packages: Vec<Package>) -> Self {
        Self { packages }
    }
}

impl Package {
    /// Names of dependencies that end up in the product (not dev, not build).
    pub fn ordinary(&self) -> impl Iterator<Item = &str> {
        self.dependencies.iter().filter(|d| d.kind.is_none()).map(|d| d.name.as_str())
    }
}

impl Tree {
    /// Reads the files that git tracks or would track.
    pub fn read(root: &Path) -> Result<Self> {
        let args = ["ls-files", "--cached", "--others", "--exclude-standard"];
        let listed = run::program(root, "git", &args).quiet()?;
        ensure!(listed.success, "`git ls-files` failed: tidy needs a git work tree");
        let mut files = Vec::new();
        for path in listed.lines.into_iter().filter(|p| !p.is_empty()) {
            // Deleted files are skipped. Binary ones have no text, but pages may link to them.
            if let Ok(bytes) = std::fs::read(root.join(&path)) {
                let text = String::from_utf8(bytes).unwrap_or_default();
                files.push(File { path, text });
            }
        }
        Ok(Self { files, workspace: Workspace::read(root)? })
    }

    /// Returns whether a file or folder of that path belongs to the repository.
    pub fn has(&self, path: &str) -> bool {
        let folder = format!("{}/", path.trim_end_matches('/'));
        self.files.iter().any(|f| f.path == path || f.path.starts_with(&folder))
    }

    /// Lists the Rust files under `folder`.
    pub fn rust(&self, folder: &str) -> impl Iterator<Item = &File> {
        let folder = folder.to_owned();
        self.files.iter().filter(move |f| f.path.starts_with(&folder) && f.path.ends_with(".rs"))
    }
}

impl File {
    /// Returns numbered lines of code, excluding comments and inline tests.
    pub fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let starts = ["#[cfg(test)]\nmod tests {", "#[cfg(test)]\npub(super) mod tests {"];
        let end = starts.iter().find_map(|start| self.text.find(start)).unwrap_or(self.text.len());
        let lines = self.text[..end].lines().enumerate();
        lines.filter(|(_, l)| !l.trim_start().starts_with("//")).map(|(n, l)| (n + 1, l))
    }

    /// Whether the whole file is test code.
    pub fn is_test(&self) -> bool {
        let path = &self.path;
        path.contains("/tests/") || path.ends_with("/tests.rs") || path.contains("/benches/")
    }

    /// Reports each line of code that contains one of `words`.
    pub fn mentions(&self, words: &[&str]) -> Vec<String> {
        self.mentions_but(words, &[])
    }

    /// Works like [`File::mentions`], but skips lines that contain one of `fine`.
    pub fn mentions_but(&self, words: &[&str], fine: &[&str]) -> Vec<String> {
        let hit = |(n, line): (usize, &str)| {
            let word = words.iter().find(|w| line.contains(**w))?;
            let is_fine = fine.iter().any(|w| line.contains(w));
            (!is_fine).then(|| format!("{}:{n}: {word}", self.path))
        };
        self.code().filter_map(hit).collect()
    }
}
