//! A root as 24 English words: its seed, encoded as the entropy of BIP 39.

mod layout;
#[cfg(test)]
mod tests;

use std::io::{self, Write};

use bip39::Mnemonic;
use homing_api::{ApiError, Code};
use homing_types::{Address, NodeId, RootKey};
use zeroize::Zeroizing;

use self::layout::{Fault, WORDS};
use crate::commands::prompt;
use crate::output;
use crate::session::unreadable_stdin;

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
        match parse(&ask()?, Some(root.public().node_id())) {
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
    while layout::count(&text).1 < WORDS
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

/// Returns whether `text` is probably meant to be the words.
pub(super) fn resembles(text: &str) -> bool {
    let (known, all) = layout::count(text);
    2 * known > all
        || (known >= WORDS - 2 && !text.contains("secret_key") && !text.contains("KEY-"))
}

/// Decodes the words. Of several valid readings, only the `expected` one is taken. An error never
/// quotes a word.
pub(super) fn parse(text: &str, expected: Option<NodeId>) -> Result<RootKey, ApiError> {
    let refuse = |why: String, hint| {
        ApiError::new(Code::IdentityInvalid, "the words are not a valid root").why(why).hint(hint)
    };
    let (compare, isolate) =
        ("compare them with your copy", "put only the 24 words on one line, in their order");

    let readings = layout::read(text).map_err(|fault| match fault {
        Fault::Count(count) => refuse(format!("there must be {WORDS} words, not {count}"), compare),
        Fault::Misspelt(number) => refuse(format!("word {number} is misspelt"), compare),
        Fault::Checksum => refuse("a word is wrong or out of order".to_owned(), compare),
        Fault::Crowded => refuse("they cannot be told from the other text".to_owned(), isolate),
    })?;

    let mut roots: Vec<_> = readings.seeds.iter().map(|seed| RootKey::from_seed(*seed)).collect();
    if let Some(at) = roots.iter().position(|root| Some(root.public().node_id()) == expected) {
        return Ok(roots.swap_remove(at));
    }

    let root = roots.pop().filter(|_| roots.is_empty());
    let root =
        root.ok_or_else(|| refuse("they can be read in several ways".to_owned(), isolate))?;
    if readings.is_inferred {
        output::inform(&format!(
            "note: read the words as the root of {}; check that this is the agent's address",
            Address::of(&root.public().node_id())
        ));
    }
    Ok(root)
}

/// Succeeds if the words that the user types, or pipes in, are the root of `id`.
pub(super) fn test(id: NodeId) -> Result<(), ApiError> {
    let text = homing_home::pasted::plain(&super::root::read_or_ask("-".as_ref())?);
    if text.trim().is_empty() {
        return Err(ApiError::new(Code::Usage, "no words were given, so none were tested")
            .why("this agent is already protected, and its root is no longer here")
            .hint("type them on a terminal, or pass them on standard input"));
    }
    if parse(&text, Some(id))?.public().node_id() != id {
        return Err(ApiError::new(Code::IdentityInvalid, "those are the words of another root")
            .hint("compare them with your copy"));
    }
    Ok(())
}
