//! Rules for documentation and for machine-specific text.

use std::collections::BTreeMap;

use super::Tree;

/// The allowed changelog sections, in order.
const CHANGELOG_PARTS: [&str; 5] = ["Security", "Added", "Changed", "Fixed", "What you have to do"];

/// Checks that decision records are numbered consecutively.
pub fn decisions(tree: &Tree) -> Vec<String> {
    let mut numbers: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
    let mut findings = Vec::new();
    for file in &tree.files {
        let Some(name) = file.path.strip_prefix("docs/decisions/") else { continue };
        let number = name.split_once('-').filter(|(n, _)| n.len() == 3);
        match number.and_then(|(n, _)| n.parse().ok()) {
            Some(n) => numbers.entry(n).or_default().push(&file.path),
            None => findings.push(format!("{}: not NNN-title.md", file.path)),
        }
    }
    for (expected, (number, paths)) in (1..).zip(&numbers) {
        if *number != expected {
            findings.push(format!("{}: the previous number is missing", paths[0]));
        }
        if paths.len() > 1 {
            findings.push(format!("{} have the same number", paths.join(" and ")));
        }
    }
    findings
}

/// Finds files that lack the workspace's version.
pub fn one_version(tree: &Tree) -> Vec<String> {
    let text = |path: &str| tree.files.iter().find(|f| f.path == path).map_or("", |f| &f.text);
    let declared = text("Cargo.toml").lines().find_map(|line| line.strip_prefix("version = "));
    let version = declared.unwrap_or_default().trim_matches('"');
    let wanted = [
        ("sdk/typescript/package.json", format!("  \"version\": \"{version}\",")),
        ("sdk/python/pyproject.toml", format!("version = \"{version}\"")),
        ("sdk/python/src/homing/__init__.py", format!("__version__ = \"{version}\"")),
        ("CHANGELOG.md", format!("## {version}")),
    ];
    let lacking = wanted.iter().filter(|(path, line)| !text(path).lines().any(|l| l == line));
    lacking.map(|(path, line)| format!("{path}: `{line}` is missing")).collect()
}

/// Checks the order of each release's sections and that it has upgrade steps.
pub fn changelog(tree: &Tree) -> Vec<String> {
    let Some(file) = tree.files.iter().find(|f| f.path == "CHANGELOG.md") else {
        return vec!["CHANGELOG.md is missing".into()];
    };
    let mut findings = Vec::new();
    for release in file.text.split("\n## ").skip(1) {
        let version = release.lines().next().unwrap_or("");
        let parts: Vec<_> = release.lines().filter_map(|l| l.strip_prefix("### ")).collect();
        let order: Vec<_> =
            parts.iter().map(|p| CHANGELOG_PARTS.iter().position(|k| k == p)).collect();
        if order.contains(&None) || !order.is_sorted() {
            findings.push(format!(
                "{version}: the sections must be {}, in this order",
                CHANGELOG_PARTS.join(", ")
            ));
        }
        if parts.last() != CHANGELOG_PARTS.last() {
            findings.push(format!("{version}: the upgrade steps must come last"));
        }
    }
    if !file.text.contains("\n## ") {
        findings.push("no version in CHANGELOG.md".into());
    }
    findings
}

/// Checks `docs/reference/events.md` against the conditions, errors and events in the code.
pub fn reference(tree: &Tree) -> Vec<String> {
    const PAGE: &str = "docs/reference/events.md";
    let text = |path: &str| tree.files.iter().find(|f| f.path == path).map_or("", |f| &f.text);
    let page = text(PAGE);
    let conditions =
        text("crates/homing-home/src/health.rs").lines().filter(|l| l.contains(" after "));
    let errors = text("crates/homing-api/src/error.rs").lines().filter(|l| l.ends_with("\";"));
    let quoted = |line: &str| line.split('"').nth(1).map(str::to_owned);
    let declared = conditions.filter(|l| l.starts_with("    \"")).chain(errors).filter_map(quoted);
    let missing = declared.filter(|code| !page.contains(&format!("`{code}`")));
    let mut findings: Vec<_> = missing.map(|code| format!("{PAGE}: {code} is missing")).collect();
    let events = page.split("\n## ").find(|part| part.starts_with("Events")).unwrap_or("");
    let source = text("crates/homing-control/src/events/mod.rs");
    for row in events.lines().filter(|l| l.starts_with("| `")) {
        let kinds = row.split('|').nth(1).unwrap_or("").split('`').skip(1).step_by(2);
        let gone = kinds.filter(|kind| !source.contains(&format!("\"{kind}\"")));
        findings.extend(gone.map(|kind| format!("{PAGE}: unknown event {kind}")));
    }
    findings
}

/// Finds local paths and package registry hosts.
pub fn machine_traces(tree: &Tree) -> Vec<String> {
    let traces = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("/ho", "me/"),
        concat!("/Us", "ers/"),
        concat!("crates", ".io/"),
        concat!("static.", "crates"),
        concat!("index.", "crates"),
        concat!("pypi", ".org"),
        concat!("proxy.", "golang"),
        concat!("registry.", "npmjs"),
    ];
    let mut findings = Vec::new();
    for file in tree.files.iter().filter(|f| !f.path.ends_with("Cargo.lock")) {
        for (n, line) in file.text.lines().enumerate() {
            if let Some(trace) = traces.iter().find(|t| line.contains(**t)) {
                findings.push(format!("{}:{}: {trace}", file.path, n + 1));
            }
        }
    }
    findings
}
