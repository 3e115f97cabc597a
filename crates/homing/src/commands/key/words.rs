//! A root as 24 English words: its seed, encoded as the entropy of BIP 39.

use std::io::{self, Write};

use bip39::{Language, Mnemonic};
use homing_api::{ApiError, Code};
use homing_base::RootKey;
use zeroize::Zeroizing;

use crate::commands::prompt;
use crate::output;
use crate::session::unreadable_stdin;

const WORDS: usize = 24;
const WORDS_PER_ROW: usize = 4;
const ATTEMPTS_MAX: usize = 3;
/// Clears the screen and the lines that have scrolled off it.
const CLEAR: &str = "\x1b[H\x1b[2J\x1b[3J";

/// Shows the words, hides them, and succeeds once the user has typed them back.
pub(super) fn back_up(root: &RootKey) -> Result<(), ApiError> {
    if !prompt::is_possible() {
        return Err(ApiError::new(Code::Usage, "--words needs a terminal")
            .why("the words are the root, and must not end up in a log")
            .hint("give a file instead of --words"));
    }
    for _ in 0..ATTEMPTS_MAX {
        output::inform("Write these words down in order. Anyone who has them owns the address.\n");
        let _ = writeln!(io::stderr(), "{}", *numbered(root));
        output::inform("Press Enter to hide them.");
        let entered = io::stdin().read_line(&mut String::new());
        clear();
        if !matches!(entered, Ok(1..)) {
            break;
        }
        match parse(&ask()?) {
            Ok(typed) if typed.public() == root.public() => return Ok(()),
            Ok(_) => output::inform("Those are the words of another root."),
            Err(error) => {
                output::inform(&format!("That is wrong: {}.", error.why.unwrap_or_default()))
            }
        }
    }
    Err(ApiError::new(Code::Interrupted, "the words were not typed back, so nothing was changed"))
}

/// Reads words from the terminal, until there are enough or a line is empty.
pub(super) fn ask() -> Result<Zeroizing<String>, ApiError> {
    output::inform("Type the 24 words:");
    let mut text = Zeroizing::new(String::with_capacity(1_024));
    while split(&text).count() < WORDS
        && io::stdin().read_line(&mut text).map_err(unreadable_stdin)? > 1
    {}
    clear();
    Ok(text)
}

fn clear() {
    let _ = io::stderr().write_all(CLEAR.as_bytes());
}

fn numbered(root: &RootKey) -> Zeroizing<String> {
    let mnemonic = Mnemonic::from_entropy(root.to_secret_seed().as_slice())
        .expect("32 bytes are valid entropy");
    let mut text = Zeroizing::new(String::with_capacity(1_024));
    for (number, word) in (1..=WORDS).zip(mnemonic.words()) {
        let end = if number % WORDS_PER_ROW == 0 { "\n" } else { "" };
        text.push_str(&format!("{number:>4}. {word:<8}{end}"));
    }
    text
}

/// Leaves out numbers and punctuation.
fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty())
}

/// Returns whether `text` is probably meant to be the words.
pub(super) fn resembles(text: &str) -> bool {
    let known =
        split(text).filter(|word| Language::English.find_word(&word.to_lowercase()).is_some());
    2 * known.count() > split(text).count()
}

/// Decodes the words. An error never quotes one.
pub(super) fn parse(text: &str) -> Result<RootKey, ApiError> {
    let words: Vec<_> = split(text).collect();
    let mut line = Zeroizing::new(words.join(" "));
    line.make_ascii_lowercase();
    let why = match Mnemonic::parse_in_normalized(Language::English, &line) {
        _ if words.len() != WORDS => format!("there must be {WORDS} words, not {}", words.len()),
        Ok(mnemonic) => {
            let entropy = Zeroizing::new(mnemonic.to_entropy_array().0);
            return Ok(RootKey::from_seed(*entropy.first_chunk().expect("24 words hold 32 bytes")));
        }
        Err(bip39::Error::UnknownWord(index)) => format!("word {} is misspelt", index + 1),
        Err(_) => "a word is wrong or out of order".to_owned(),
    };
    Err(ApiError::new(Code::IdentityInvalid, "the words are not a valid root")
        .why(why)
        .hint("compare them with your copy"))
}
