//! Rules for dependencies between crates and modules.

use std::collections::BTreeSet;

use super::{File, Tree};

/// The workspace crates that each crate may depend on, along with those that these may depend on.
/// A crate follows all that it uses. The names lack their prefix `homing-`.
const MAY_USE: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("http", &["types"]),
    ("congestion", &[]),
    ("memory", &[]),
    ("dht", &["types"]),
    ("gossip", &["types"]),
    ("core", &["dht", "gossip"]),
    ("api", &["types"]),
    ("retry", &["types"]),
    ("audit-log", &["core"]),
    ("sim", &["core", "retry"]),
    ("os", &["api"]),
    ("mcp", &["api"]),
    ("registry", &["api", "http"]),
    ("gateway", &["http", "mcp", "retry", "os"]),
    ("anchor", &["types", "http"]),
    ("attest", &["types", "http"]),
    ("console", &["api", "http"]),
    ("transport", &["congestion", "core", "http", "retry", "os"]),
    ("home", &["audit-log", "congestion", "http", "os"]),
    ("call-log", &["home"]),
    ("control", &["home", "transport"]),
    ("streams", &["call-log", "control", "mcp"]),
    ("expose", &["gateway", "streams"]),
    ("content", &["streams"]),
    ("fleet", &["streams"]),
    ("audit", &["anchor", "attest", "streams"]),
    ("discovery", &["registry", "streams"]),
    ("relay", &["fleet"]),
    ("monitoring", &["fleet"]),
    ("mcp-client", &["fleet", "gateway", "registry"]),
    (
        "node",
        &[
            "console",
            "discovery",
            "monitoring",
            "audit",
            "expose",
            "relay",
            "mcp-client",
            "content",
        ],
    ),
    ("homing", &["memory", "node", "sim"]),
];

/// The crates that a daemon's shell consists of.
const SHELL: [&str; 17] = [
    "call-log",
    "congestion",
    "control",
    "discovery",
    "fleet",
    "home",
    "mcp",
    "monitoring",
    "node",
    "audit",
    "expose",
    "relay",
    "streams",
    "os",
    "mcp-client",
    "content",
    "transport",
];

/// A crate compiles on one core, so a large one holds up every build.
const SHELL_CRATE_LINES_MAX: usize = 20_000;

const ALLOWED: &[(&str, &[&str])] = &[
    (
        "homing-types",
        &[
            "data-encoding",
            "ed25519-dalek",
            "encoding_rs",
            "hkdf",
            "jiff",
            "minicbor",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "zeroize",
        ],
    ),
    ("homing-dht", &["homing-types", "minicbor", "rand_chacha", "rand_core", "sha2", "thiserror"]),
    ("homing-gossip", &["homing-types", "minicbor", "rand_chacha", "rand_core"]),
    (
        "homing-core",
        &[
            "data-encoding",
            "homing-types",
            "homing-dht",
            "homing-gossip",
            "minicbor",
            "rand_chacha",
            "rand_core",
            "serde",
            "sha2",
            "thiserror",
            "tracing",
        ],
    ),
];

/// Shared modules that any protocol in homing-core may import.
const COMMON_GROUND: &[&str] = &["audit", "deadlines", "ids", "io", "limits", "message", "work"];

/// Lists the source folders of the shell's crates, and of `others`.
pub fn shell_sources(others: &[&str]) -> Vec<String> {
    SHELL.iter().chain(others).map(|name| format!("crates/homing-{name}/src/")).collect()
}

/// Lists the files of those folders that are not tests.
pub fn shell_files<'a>(tree: &'a Tree, others: &[&str]) -> Vec<&'a File> {
    let folders = shell_sources(others);
    folders.iter().flat_map(|folder| tree.rust(folder)).filter(|file| !file.is_test()).collect()
}

pub fn one_direction(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, _) in MAY_USE {
        let prefix = if *name == "homing" { "" } else { "homing-" };
        let Some(package) = tree.workspace.package(&format!("{prefix}{name}")) else { continue };
        for used in package.ordinary().filter(|d| d.starts_with("homing")) {
            if !may_use(name, used.trim_start_matches("homing-")) {
                findings.push(format!("{} depends on {used}", package.name));
            }
        }
    }
    findings
}

fn may_use(user: &str, used: &str) -> bool {
    let rows = MAY_USE.iter().filter(|(name, _)| *name == user);
    rows.flat_map(|(_, below)| *below).any(|below| *below == used || may_use(below, used))
}

pub fn size(tree: &Tree) -> Vec<String> {
    let too_large = |folder: &String| {
        // Comments and blank lines cost a build nothing.
        let lines = tree.rust(folder).flat_map(|file| file.text.lines()).map(str::trim_start);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("//")).count();
        (lines > SHELL_CRATE_LINES_MAX).then(|| format!("{folder}: {lines} lines"))
    };
    shell_sources(&[]).iter().filter_map(too_large).collect()
}

pub fn allow_list(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, allowed) in ALLOWED {
        let Some(package) = tree.workspace.package(name) else { continue };
        let others = package.ordinary().filter(|d| !allowed.contains(d));
        findings.extend(
            others.map(|d| format!("{name} depends on {d}, which is not on its allow-list")),
        );
    }
    findings
}

pub fn siblings_apart(tree: &Tree) -> Vec<String> {
    const SRC: &str = "crates/homing-core/src/";
    let module = |file: &File| {
        let rest = file.path.strip_prefix(SRC)?;
        let first = rest.split('/').next()?;
        Some(first.trim_end_matches(".rs").to_owned())
    };
    let files: Vec<_> = tree.rust(SRC).filter_map(|f| Some((module(f)?, f))).collect();
    let siblings: BTreeSet<_> = files
        .iter()
        .map(|(m, _)| m.clone())
        .filter(|m| {
            !COMMON_GROUND.contains(&m.as_str()) && !["lib", "agent", "tests"].contains(&m.as_str())
        })
        .collect();
    let mut findings = Vec::new();
    for (own, file) in files.iter().filter(|(m, _)| siblings.contains(m)) {
        for other in siblings.iter().map(String::as_str).chain(["agent"]).filter(|o| o != own) {
            // A view shows the relation that `access` decides on.
            let allowed = ["crate::agent::access::Relation"];
            findings.extend(file.mentions_but(&[&format!("crate::{other}")], &allowed));
        }
    }
    findings
}

pub fn one_shell(tree: &Tree) -> Vec<String> {
    let product = shell_files(tree, &[]).into_iter();
    let found: Vec<_> =
        product.map(|f| f.mentions(&["Output::Persist"])).filter(|m| !m.is_empty()).collect();
    if found.len() > 1 { found.concat() } else { Vec::new() }
}

pub fn one_clock(tree: &Tree) -> Vec<String> {
    let product = shell_files(tree, &["types", "core", "dht", "gossip"]).into_iter();
    let others = product.filter(|f| f.path != "crates/homing-os/src/clock.rs");
    others.flat_map(|f| f.mentions(&["Instant::now", "SystemTime::now"])).collect()
}
