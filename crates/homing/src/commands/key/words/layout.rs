//! Finds 24 recovery words in a text, however they are laid out.
//!
//! Their checksum has only 8 bits, so it cannot search for them. The layout gives a few readings,
//! and more than one that is valid is for the caller to resolve.
//!
//! The fuzz target `recovery_words` compiles this file too.

use bip39::{Language, Mnemonic};
use zeroize::Zeroizing;

/// The number of words in a root.
pub(crate) const WORDS: usize = 24;
/// The number of letters that identify a word of the list.
const PREFIX_LETTERS: usize = 4;
/// The most readings that are tried. Each wrong one is valid once in 256 times.
const READINGS_MAX: usize = 32;

/// The valid readings of a text.
pub(crate) struct Readings {
    /// Their seeds, of which there is at least one.
    pub(crate) seeds: Zeroizing<Vec<[u8; 32]>>,
    /// Whether the words had to be told from other text, or their order to be chosen.
    pub(crate) is_inferred: bool,
}

/// The reason why a text has no valid reading.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It has this many words of the list.
    Count(usize),
    /// The word at this position, counted from 1, is not in the list.
    Misspelt(usize),
    /// No reading has the right checksum.
    Checksum,
    /// Too many other words of the list surround them.
    Crowded,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Number(usize),
    /// A word of the list, or any other.
    Word(Option<&'static str>),
    /// The end of a line, a label or a quoted field.
    Break,
}

type Reading = Vec<&'static str>;

/// Counts the words of the list, and all words.
pub(crate) fn count(text: &str) -> (usize, usize) {
    let words = words(&tokens(text));
    (words.iter().flatten().count(), words.len())
}

/// Returns the valid readings of `text`.
pub(crate) fn read(text: &str) -> Result<Readings, Fault> {
    let tokens = tokens(text);
    let mut readings = numbered(&tokens)?;
    let is_numbered = !readings.is_empty();
    if !is_numbered {
        readings = in_lines(&tokens);
    }

    let words = words(&tokens);
    // Without any other text, one word too many is more likely a mistake than a title.
    if readings.is_empty() && (words.contains(&None) || words.len() > WORDS + 1) {
        let windows = words.windows(WORDS).filter_map(|it| it.iter().copied().collect());
        readings = windows.take(READINGS_MAX + 1).collect();
    }

    readings.sort();
    readings.dedup();
    if readings.is_empty() {
        return Err(diagnose(&words));
    }
    if readings.len() > READINGS_MAX {
        return Err(Fault::Crowded);
    }

    let seeds: Zeroizing<Vec<_>> =
        Zeroizing::new(readings.iter().filter_map(|it| seed(it)).collect());
    if seeds.is_empty() {
        return Err(Fault::Checksum);
    }
    let is_inferred = readings.len() > 1 || (!is_numbered && words.len() > WORDS);
    Ok(Readings { seeds, is_inferred })
}

fn tokens(text: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let is_same = |c: char| {
            (c.is_alphabetic() && first.is_alphabetic())
                || (c.is_ascii_digit() && first.is_ascii_digit())
        };
        let end = rest.find(|c| !is_same(c)).unwrap_or(rest.len()).max(first.len_utf8());
        let (part, after) = rest.split_at(end);
        rest = after;
        if first.is_alphabetic() {
            tokens.push(Token::Word(expand(&Zeroizing::new(part.to_lowercase()))));
        } else if first.is_ascii_digit() {
            tokens.push(Token::Number(part.parse().unwrap_or(usize::MAX)));
        } else if matches!(first, '\n' | '"' | ':') {
            tokens.push(Token::Break);
        }
    }
    tokens
}

/// Returns the word of the list that `typed` is, or abbreviates.
fn expand(typed: &str) -> Option<&'static str> {
    let list = Language::English.word_list();
    let first = *list.get(list.partition_point(|word| *word < typed))?;
    (first == typed || (typed.len() >= PREFIX_LETTERS && first.starts_with(typed))).then_some(first)
}

fn words(tokens: &[Token]) -> Vec<Option<&'static str>> {
    let word = |token: &Token| if let Token::Word(word) = token { Some(*word) } else { None };
    tokens.iter().filter_map(word).collect()
}

/// Reads words that each follow their number, in any order.
fn numbered(tokens: &[Token]) -> Result<Vec<Reading>, Fault> {
    let tokens: Vec<_> = tokens.iter().filter(|token| **token != Token::Break).collect();
    let pair = |two: &[&Token]| match two {
        [Token::Number(number @ 1..=WORDS), Token::Word(word)] => Some((*number, *word)),
        _ => None,
    };
    let pairs: Vec<_> = tokens.windows(2).filter_map(pair).collect();

    // A title may have a number too, so prefer 24 pairs in a row that begin with the first.
    let ordered = |window: &[(usize, Option<&'static str>)]| -> Option<Vec<_>> {
        (1..=WORDS).map(|n| window.iter().find(|it| it.0 == n).map(|it| it.1)).collect()
    };
    let blocks = pairs.windows(WORDS).filter(|window| window[0].0 == 1).filter_map(ordered);
    let mut blocks: Vec<_> = blocks.take(READINGS_MAX + 1).collect();

    // Otherwise, collect the pairs from anywhere in the text, unless a number has two words.
    if blocks.is_empty() && ordered(&pairs).is_some() {
        let mut block = Vec::new();
        for number in 1..=WORDS {
            let mut known = pairs.iter().filter(|it| it.0 == number).filter_map(|it| it.1);
            let word = known.next();
            if known.any(|other| Some(other) != word) {
                return Err(Fault::Crowded);
            }
            block.push(word);
        }
        blocks.push(block);
    }

    let readings: Vec<_> = blocks.iter().filter_map(|it| it.iter().copied().collect()).collect();
    match blocks.first().and_then(|block| block.iter().position(Option::is_none)) {
        Some(at) if readings.is_empty() => Err(Fault::Misspelt(at + 1)),
        _ => Ok(readings),
    }
}

/// Reads whole lines that have 24 words of the list and no other: along the rows, and down the
/// columns if they form a grid.
fn in_lines(tokens: &[Token]) -> Vec<Reading> {
    let lines = tokens.split(|token| *token == Token::Break).map(words);
    let lines: Vec<Option<Reading>> =
        lines.filter(|line| !line.is_empty()).map(|line| line.into_iter().collect()).collect();
    let mut readings = Vec::new();
    for start in 0..lines.len() {
        let (mut rows, mut total) = (Vec::new(), 0);
        for row in lines[start..].iter().map_while(Option::as_ref) {
            if total >= WORDS {
                break;
            }
            total += row.len();
            rows.push(row.as_slice());
        }
        if total != WORDS {
            continue;
        }
        readings.push(rows.concat());
        let width = rows[0].len();
        if rows.is_sorted_by(|above, row| above.len() >= row.len() && row.len() + 1 >= width) {
            let column = |at| rows.iter().filter_map(move |row| row.get(at).copied());
            readings.push((0..width).flat_map(column).collect());
        }
    }
    readings
}

fn diagnose(words: &[Option<&'static str>]) -> Fault {
    let known = words.iter().flatten().count();
    let misspelt = |window: &[Option<&str>]| {
        let at = window.iter().position(Option::is_none)?;
        let is_inside = words.len() == WORDS || (1..WORDS - 1).contains(&at);
        (is_inside && !window[at + 1..].contains(&None)).then_some(at + 1)
    };
    let first = words.iter().position(Option::is_none).filter(|_| words.len() == WORDS);
    let at = first.map(|at| at + 1).or_else(|| words.windows(WORDS).find_map(misspelt));
    at.map_or(if known == WORDS { Fault::Crowded } else { Fault::Count(known) }, Fault::Misspelt)
}

fn seed(reading: &[&str]) -> Option<[u8; 32]> {
    let line = Zeroizing::new(reading.join(" "));
    let mnemonic = Mnemonic::parse_in_normalized(Language::English, &line).ok()?;
    Zeroizing::new(mnemonic.to_entropy_array().0).first_chunk().copied()
}
