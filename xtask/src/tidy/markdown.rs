//! Checks the links of Markdown pages, and their anchors.

use super::{File, Tree};

/// Finds relative links to a missing file or heading.
pub fn links(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for page in pages(tree) {
        for (number, line) in prose(page) {
            let broken = targets(line).filter(|target| is_broken(tree, page, target));
            findings
                .extend(broken.map(|to| format!("{}:{number}: broken link to {to}", page.path)));
        }
    }
    findings
}

fn pages(tree: &Tree) -> impl Iterator<Item = &File> {
    tree.files.iter().filter(|file| file.path.ends_with(".md"))
}

/// Returns the numbered lines outside code blocks.
fn prose(page: &File) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(page.text.lines()).filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

fn targets(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

fn is_broken(tree: &Tree, page: &File, target: &str) -> bool {
    if target.contains("://") || target.starts_with("mailto:") {
        return false;
    }
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { Some(page.path.clone()) } else { resolve(&page.path, file) };
    let Some(path) = path else { return true };
    match pages(tree).find(|other| other.path == path) {
        Some(other) => !anchor.is_empty() && !anchors(other).iter().any(|own| own == anchor),
        None => !path.is_empty() && !tree.has(&path),
    }
}

/// Lists the anchors that GitHub gives to a page's headings. It numbers repeated ones.
fn anchors(page: &File) -> Vec<String> {
    let (mut seen, mut anchors) = (Vec::new(), Vec::new());
    for (_, line) in prose(page).filter(|(_, line)| line.starts_with('#')) {
        let mut anchor = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        anchors.push(match seen.iter().filter(|earlier| **earlier == anchor).count() {
            0 => anchor.clone(),
            repeats => format!("{anchor}-{repeats}"),
        });
        seen.push(anchor);
    }
    anchors
}

/// Resolves a link against its page, or returns `None` if it leaves the repository.
fn resolve(page: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}
