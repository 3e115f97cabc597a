//! Keeps measurements on one page.

use std::collections::BTreeSet;

use super::Tree;
use crate::texts::{Text, extract};

const FIGURES: &str = "docs/figures.md";
const UNITS: [&str; 12] =
    ["ns", "µs", "ms", "s", "kB", "MB", "GB", "B/s", "kB/s", "MB/s", "Mbit/s", "gas"];

/// Finds measurements from the figures page that another page repeats.
pub fn copies(tree: &Tree) -> Vec<String> {
    let pages = tree.files.iter().filter(|file| file.path.ends_with(".md")).flat_map(extract);
    let (source, others): (Vec<_>, Vec<_>) = pages.partition(|text| text.path == FIGURES);
    let known: BTreeSet<_> = source.iter().flat_map(measurements).collect();
    let mut findings = Vec::new();
    for text in &others {
        let repeated = measurements(text).into_iter().filter(|figure| known.contains(figure));
        findings.extend(repeated.map(|figure| format!("{}:{}: {figure}", text.path, text.line)));
    }
    findings
}

/// Returns numbers too precise to match by chance. Round numbers and powers of two are usually limits.
fn measurements(text: &Text) -> Vec<String> {
    let words = text.content.split_whitespace().chain([""]);
    let words: Vec<_> = words.map(|w| w.trim_matches(|c: char| !c.is_alphanumeric())).collect();
    let measurement = |pair: &[&str]| {
        let value: u64 = pair[0].replace([',', '.'], "").parse().ok()?;
        match value.to_string().trim_end_matches('0').len() {
            _ if value.is_power_of_two() => None,
            4.. if pair[0].contains(',') => Some(pair[0].to_owned()),
            3.. if UNITS.contains(&pair[1]) => Some(pair.join(" ")),
            _ => None,
        }
    };
    words.windows(2).filter_map(measurement).collect()
}
