//! Lays out seeded random roots in the ways that people keep them.

use sha2::{Digest, Sha256};

use super::*;

/// The number of roots. Enough that some layouts are valid in two ways.
const CASES: u32 = 400;

fn root(case: u32) -> (NodeId, Vec<&'static str>) {
    let seed: [u8; 32] = Sha256::digest(case.to_be_bytes()).into();
    let words = Mnemonic::from_entropy(&seed).unwrap().words().collect();
    (RootKey::from_seed(seed).public().node_id(), words)
}

fn grid(cells: &[String], columns: usize, is_down: bool) -> String {
    let rows = WORDS.div_ceil(columns);
    let at = |row, column| if is_down { column * rows + row } else { row * columns + column };
    let line = |row| {
        let cells: Vec<_> = (0..columns).filter_map(|it| cells.get(at(row, it)).cloned()).collect();
        cells.join("\t") + "\n"
    };
    (0..rows).map(line).collect()
}

fn read(text: &str, expected: Option<NodeId>) -> Result<NodeId, ApiError> {
    parse(&homing_home::pasted::plain(text.as_bytes()), expected).map(|it| it.public().node_id())
}

#[test]
fn every_layout_gives_the_root_or_is_refused_as_ambiguous() {
    let (mut all, mut ambiguous) = (0, 0);
    for case in 0..CASES {
        let (id, words) = root(case);
        let dice = Sha256::digest(format!("layout {case}"));
        for roll in dice.chunks(8) {
            let pick = |at: usize, sides: usize| usize::from(roll[at]) % sides;
            let is_numbered = pick(0, 2) == 0;
            let cell = |(at, word): (usize, &&str)| {
                let word = &word[..word.len().min([4, 5, 8][pick(1, 3)])];
                let word = if pick(2, 2) == 0 { word.to_uppercase() } else { word.to_owned() };
                if is_numbered { format!("{:02}. {word}", at + 1) } else { word }
            };
            let cells: Vec<_> = words.iter().enumerate().map(cell).collect();
            let is_down = pick(3, 2) == 0;
            let title = ["", "Homing root of worker-3\n", "Secret key\n", "My 24 word phrase: "];
            let text = grid(&cells, [1, 2, 3, 4, 5, 6, 12, 24][pick(4, 8)], is_down);
            let note = ["", "\nWritten 2026-01-05, keep safe\n"][pick(6, 2)];
            let text = format!("{}{text}{note}", title[pick(5, 4)]);
            let text = match pick(7, 5) {
                0 => format!("\u{feff}{}", text.replace('\n', "\r\n")),
                1 => serde_json::json!({"name": "homing", "notes": text}).to_string(),
                2 => format!("url,notes\nhttps://example.org,\"{text}\"\n"),
                3 if is_numbered || !is_down => format!("“{}”", text.replace('\n', " ")),
                _ => text,
            };
            all += 1;
            assert_eq!(read(&text, Some(id)).ok(), Some(id), "case {case}: {text}");
            match read(&text, None) {
                Ok(found) => assert_eq!(found, id, "case {case}: {text}"),
                Err(_) => ambiguous += 1,
            }
        }
    }
    assert!(ambiguous > 0 && ambiguous < all / 50, "{ambiguous} of {all}");
}

#[test]
fn a_missing_extra_or_misspelt_word_is_named() {
    let (_, words) = root(0);
    let why = |words: &[&str]| read(&words.join(" "), None).unwrap_err().why.unwrap();
    assert!(why(&words[1..]).contains("not 23"));
    assert!(why(&[words.as_slice(), &["zoo"]].concat()).contains("not 25"));
    let misspelt = [&["Homing:"], &words[..6], &["xyzzy"], &words[7..]].concat();
    assert!(why(&misspelt).contains("word 7"));
}

#[test]
fn the_words_of_two_roots_are_not_chosen_between() {
    let text = format!("first:\n{}\nsecond:\n{}\n", root(0).1.join(" "), root(1).1.join(" "));
    assert!(read(&text, None).is_err());
}

#[test]
fn the_fuzz_corpus_does_not_panic() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/recovery_words");
    for entry in std::fs::read_dir(corpus).unwrap() {
        let bytes = std::fs::read(entry.unwrap().path()).unwrap();
        let _ = read(&String::from_utf8_lossy(&bytes), None);
    }
}
