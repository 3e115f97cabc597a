//! Extracts the repository's prose for the rule on figures and for `cargo xtask texts`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::Result;

use crate::tidy::{File, Tree};

/// Snapshots of every command's `--help`, which a test keeps up to date.
pub const HELP_DIR: &str = "crates/homing/tests/golden/help/";
const SAMPLES_PER_KIND: usize = 15;

/// The source of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Help,
    /// An error, hint or other message in a string literal outside tests.
    Message,
    Comment,
    Docs,
}

/// A paragraph, comment, message or help entry, with its location.
#[derive(Debug, PartialEq)]
pub struct Text<'t> {
    pub kind: Kind,
    pub path: &'t str,
    pub line: usize,
    pub content: String,
}

/// Prints a random sample for review, preceded by the seed that reproduces it.
pub fn print_sample(root: &Path, seed: Option<u64>) -> Result<bool> {
    let seed = seed.unwrap_or(UNIX_EPOCH.elapsed()?.subsec_micros().into());
    println!("cargo xtask texts --seed {seed}");
    for (number, text) in (1..).zip(sample(&Tree::read(root)?, seed)) {
        println!("\n{number}. {:?}, {}:{}\n{}", text.kind, text.path, text.line, text.content);
    }
    Ok(true)
}

/// Picks the same number of distinct texts of each kind.
pub fn sample(tree: &Tree, seed: u64) -> Vec<Text<'_>> {
    let mut texts: Vec<_> = tree.files.iter().flat_map(extract).collect();
    texts.sort_by_cached_key(|text| {
        let mut hasher = DefaultHasher::new();
        (seed, &text.content).hash(&mut hasher);
        (text.kind as usize, hasher.finish())
    });
    texts.dedup_by(|a, b| a.content == b.content);
    let mut counts = [0; 4];
    texts.retain(|text| {
        counts[text.kind as usize] += 1;
        counts[text.kind as usize] <= SAMPLES_PER_KIND
    });
    texts
}

/// Returns all prose in a file, excluding code blocks.
pub fn extract(file: &File) -> Vec<Text<'_>> {
    if file.path.starts_with(HELP_DIR) {
        let texts = paragraphs(file, Kind::Help, |line| {
            let is_heading = line.ends_with(':') && !line.contains('[');
            (!is_heading).then_some(line)
        });
        let is_syntax =
            |text: &Text| ["Usage:", "homing "].iter().any(|s| text.content.starts_with(s));
        texts.into_iter().filter(|text| !is_syntax(text)).collect()
    } else if file.path.ends_with(".md") {
        paragraphs(file, Kind::Docs, |line| Some(line))
    } else if file.path.ends_with(".rs") {
        let comments = paragraphs(file, Kind::Comment, |line| {
            Some(line.trim_start().strip_prefix("//")?.trim_start_matches(['/', '!']))
        });
        comments.into_iter().chain(messages(file)).collect()
    } else {
        Vec::new()
    }
}

/// Joins consecutive lines of prose. Each list item and table row starts a new paragraph.
fn paragraphs(file: &File, kind: Kind, prose: fn(&str) -> Option<&str>) -> Vec<Text<'_>> {
    let mut texts: Vec<Text> = Vec::new();
    let (mut in_code, mut in_paragraph) = (false, false);
    for (line, raw) in (1..).zip(file.text.lines()) {
        let content = prose(raw).unwrap_or("").trim();
        in_code ^= content.starts_with("```");
        if in_code || content.starts_with('#') || !content.contains(char::is_alphabetic) {
            in_paragraph = false;
            continue;
        }
        let is_item = content.starts_with(['*', '-', '|']) || content.contains("  ");
        match texts.last_mut().filter(|_| in_paragraph && !is_item) {
            Some(text) => text.content.extend([" ", content]),
            None => texts.push(Text { kind, path: &file.path, line, content: content.into() }),
        }
        in_paragraph = true;
    }
    texts
}

/// Returns the string literals that contain three consecutive lower-case words.
fn messages(file: &File) -> Vec<Text<'_>> {
    let is_word = |word: &&str| !word.is_empty() && word.chars().all(char::is_lowercase);
    let mut texts = Vec::new();
    let mut lines = file.code().filter(|_| !file.is_test());
    while let Some((line, code)) = lines.next() {
        let mut code = code.to_owned();
        while code.ends_with('\\') {
            code.pop();
            code.push_str(lines.next().map_or("", |(_, rest)| rest.trim_start()));
        }
        for literal in code.replace("\\\"", "'").replace("'\"'", "").split('"').skip(1).step_by(2) {
            let words: Vec<_> = literal.split(' ').collect();
            if words.windows(3).any(|run| run.iter().all(is_word)) {
                texts.push(Text {
                    kind: Kind::Message,
                    path: &file.path,
                    line,
                    content: literal.into(),
                });
            }
        }
    }
    texts
}
