//! Rules for plain English and for keeping measurements on one page.

use std::collections::BTreeSet;

use super::{File, Tree};
use crate::texts::{HELP_DIR, Text, extract};

const FIGURES: &str = "docs/figures.md";
const UNITS: [&str; 12] =
    ["ns", "µs", "ms", "s", "kB", "MB", "GB", "B/s", "kB/s", "MB/s", "Mbit/s", "gas"];
/// Files that quote bad wording on purpose.
const EXEMPT: [&str; 2] = ["STYLE.md", "xtask/src/tidy/wording.rs"];
const NON_VERBS: &str = "A An The This That These Your One All Each Every Everything Agent What \
    Who Whom Whose Where When Which Whether Why How";
/// Misspellings and unidiomatic phrases, each with its replacement.
const CORRECTIONS: &[(&str, &str)] = &[
    ("anew", "again"),
    ("whoever", "a noun, such as `any peer that`"),
    ("is none of", "is not valid"),
    ("is there twice", "is listed twice"),
    ("longer than nothing", "greater than zero"),
    ("in vain", "without success"),
    ("without a word", "silently"),
    ("the own", "its own"),
    ("an own", "its own"),
    ("allows to", "lets you"),
    ("informations", "information"),
    ("accross", "across"),
    ("adress", "address"),
    ("adresses", "addresses"),
    ("alot", "a lot"),
    ("begining", "beginning"),
    ("choosen", "chosen"),
    ("deamon", "daemon"),
    ("definately", "definitely"),
    ("dependancy", "dependency"),
    ("enviroment", "environment"),
    ("existant", "existent"),
    ("independant", "independent"),
    ("lenght", "length"),
    ("neccessary", "necessary"),
    ("occured", "occurred"),
    ("paramter", "parameter"),
    ("persistant", "persistent"),
    ("recieve", "receive"),
    ("recieved", "received"),
    ("reponse", "response"),
    ("seperate", "separate"),
    ("succesful", "successful"),
    ("superceded", "superseded"),
    ("teh", "the"),
    ("transfered", "transferred"),
    ("treshold", "threshold"),
    ("unkown", "unknown"),
    ("untill", "until"),
    ("wich", "which"),
];

/// Finds measurements from the figures page that another page repeats.
pub fn figures(tree: &Tree) -> Vec<String> {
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

/// Finds commands whose summary clearly does not start with an imperative verb.
pub fn help_verbs(tree: &Tree) -> Vec<String> {
    let is_command = |f: &&File| f.path.strip_prefix(HELP_DIR).is_some_and(|n| n != "homing.txt");
    let finding = |file: &File| {
        let word = file.text.split_whitespace().next()?.trim_end_matches(',');
        let is_capitalised = word
            .strip_prefix(char::is_uppercase)
            .is_some_and(|rest| rest.chars().all(|c| c.is_lowercase() || c == '-'));
        let is_inflected = (word.ends_with('s') && !word.ends_with("ss"))
            || (word.ends_with("ed") && word.len() > 5);
        (!is_capitalised || is_inflected || NON_VERBS.split(' ').any(|other| other == word))
            .then(|| format!("{}:1: starts with `{word}`", file.path))
    };
    tree.files.iter().filter(is_command).filter_map(finding).collect()
}

/// Finds common misspellings and unidiomatic phrases outside code spans.
pub fn spelling(tree: &Tree) -> Vec<String> {
    let files = tree.files.iter().filter(|file| !EXEMPT.contains(&file.path.as_str()));
    let mut findings = Vec::new();
    for Text { path, line, content, .. } in files.flat_map(extract) {
        let prose = content.split('`').step_by(2).collect::<Vec<_>>().join("_").to_lowercase();
        let prose = format!(" {} ", prose.replace(|c| ".,:;!?()*\"".contains(c), " "));
        let wrong = CORRECTIONS.iter().filter(|(phrase, _)| prose.contains(&format!(" {phrase} ")));
        for (phrase, better) in wrong.chain(misuses_no(&prose).then_some(&("is no", "is not a"))) {
            findings.push(format!("{path}:{line}: replace `{phrase}` with {better}"));
        }
    }
    findings
}

/// Detects `X is no card`, but accepts `there is no card` and comparisons such as `is no longer`.
fn misuses_no(prose: &str) -> bool {
    prose.match_indices(" is no ").any(|(at, phrase)| {
        let next = prose[at + phrase.len()..].split(' ').next().unwrap_or("");
        let is_idiom =
            ["longer", "more", "less", "different", "substitute", "guarantee"].contains(&next);
        !prose[..at].ends_with("there") && !is_idiom && !prose[at..].contains(" than ")
    })
}

/// Finds doc comments that consist of a single word.
pub fn doc_comments(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for file in tree.rust("") {
        let docs = file.text.lines().map(|line| line.trim().strip_prefix("///"));
        let docs: Vec<_> = [None].into_iter().chain(docs).chain([None]).collect();
        for (line, window) in (1..).zip(docs.windows(3)) {
            if let [None, Some(doc), None] = window
                && doc.trim().trim_end_matches('.').chars().all(char::is_alphabetic)
            {
                findings.push(format!("{}:{line}:{doc}", file.path));
            }
        }
    }
    findings
}
