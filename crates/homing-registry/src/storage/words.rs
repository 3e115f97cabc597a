//! Tokenises text and listings for the search indexes.
//!
//! ```text
//! text   ─► compatibility form, lower case, marks removed ─► runs of letters and digits (Han and Kana: each character)
//! word   ─► token: itself in ASCII, else `_` ‖ hex of its UTF-8          both databases see [a-z0-9_] only
//! listing ─► strong (title, name, tags, skills, category, protocols) | weak (summary, descriptions) | facets
//!        └─► profile: words u16 | (hash u32, fields u8, times u8)*       little-endian, ascending by hash
//! ```
//! A facet is an exact filter value, encoded as `_` ‖ letter ‖ 16 hex digits of a SHA-256. The
//! profile records each word's fields and frequency, so ranking does not need the listing. A
//! collision of its 32-bit hashes can affect the order but never causes a false hit.

use sha2::{Digest, Sha256};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use super::Filter;
use super::prepare::SearchText;
use super::terms::Mark;
use crate::entity::Entity;
use crate::listing::{EntityKind, Listing};

/// Maximum word length; longer words are truncated.
pub(crate) const WORD_CHARS_MAX: usize = 40;
/// Maximum distinct words indexed per listing.
pub(crate) const LISTING_WORDS_MAX: usize = 1_024;

/// Bit flags for the fields in which a word occurs.
pub(crate) mod field {
    pub(crate) const TITLE: u8 = 1;
    pub(crate) const NAME: u8 = 2;
    pub(crate) const SUMMARY: u8 = 4;
    pub(crate) const TAGS: u8 = 8;
    pub(crate) const SKILLS: u8 = 16;
    pub(crate) const CATEGORY: u8 = 32;
    pub(crate) const PROTOCOLS: u8 = 64;
    /// The word is the whole name, tag or skill.
    pub(crate) const EXACT: u8 = 128;
    /// The user-visible name of each field.
    pub(crate) const NAMES: [(u8, &str); 7] = [
        (TITLE, "title"),
        (NAME, "name"),
        (SUMMARY, "summary"),
        (TAGS, "tags"),
        (SKILLS, "skills"),
        (CATEGORY, "category"),
        (PROTOCOLS, "protocols"),
    ];
}

/// Splits text into normalised words, keeping order and repeats.
pub(crate) fn words(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    each_word(text, |word| found.push(word.to_owned()));
    found
}

fn each_word(text: &str, mut take: impl FnMut(&str)) {
    // ASCII needs no Unicode folding, and can be cut at any byte.
    if text.is_ascii() {
        let mut word = String::with_capacity(WORD_CHARS_MAX);
        let runs = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|run| !run.is_empty());
        for run in runs {
            word.clear();
            word.push_str(&run[..run.len().min(WORD_CHARS_MAX)]);
            word.make_ascii_lowercase();
            take(&word);
        }
        return;
    }

    let mut word = String::new();
    let mut length = 0;
    let mut finish = |word: &mut String, length: &mut usize| {
        *length = 0;
        if !word.is_empty() {
            take(word);
            word.clear();
        }
    };

    for c in fold(text) {
        if !c.is_alphanumeric() {
            finish(&mut word, &mut length);
        } else if is_unspaced_script(c) {
            // These scripts do not mark where a word ends, so each character counts as one.
            finish(&mut word, &mut length);
            word.push(c);
            finish(&mut word, &mut length);
        } else if length < WORD_CHARS_MAX {
            word.push(c);
            length += 1;
        }
    }
    finish(&mut word, &mut length);
}

/// Applies compatibility decomposition (UAX #15), strips combining marks and lowercases.
fn fold(text: &str) -> impl Iterator<Item = char> + '_ {
    let plain = text.nfkd().filter(|c| !is_combining_mark(*c));
    plain.flat_map(char::to_lowercase).filter(|c| !is_combining_mark(*c))
}

/// Detects scripts without spaces, where each character counts as a word.
fn is_unspaced_script(c: char) -> bool {
    matches!(c, '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}' | '\u{20000}'..='\u{3ffff}')
}

/// Encodes a word as an ASCII token.
pub(crate) fn token(word: &str) -> String {
    if word.is_ascii() {
        return word.to_owned();
    }
    format!("_{}", data_encoding::HEXLOWER.encode(word.as_bytes()))
}

/// Hashes a word with 32-bit FNV-1a.
pub(crate) fn hash(word: &str) -> u32 {
    word.bytes().fold(0x811c_9dc5, |h, b| (h ^ u32::from(b)).wrapping_mul(0x0100_0193))
}

/// The indexed form of an entity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexedText {
    /// Tokens of the fields that identify the entity, separated by spaces.
    pub(crate) strong: String,
    /// Tokens of its descriptions that are not in `strong`.
    pub(crate) weak: String,
    /// Tokens for filter values.
    pub(crate) facets: String,
    /// The encoded [`Profile`].
    pub(crate) profile: Vec<u8>,
}

impl SearchText for IndexedText {
    fn of(listing: &Listing, name: Option<&str>) -> Self {
        let collected = ListingWords::of(listing, name);
        let mut indexed = Self::default();
        for word in &collected.found {
            let column = if word.strong { &mut indexed.strong } else { &mut indexed.weak };
            push(column, &token(&collected.text[word.from..word.to]));
        }
        indexed.profile = collected.profile();
        for facet in facets_of(listing) {
            push(&mut indexed.facets, &facet.text());
        }
        indexed
    }

    fn hash(&self, category: &str, hasher: &mut Sha256) {
        for column in [self.strong.as_str(), &self.weak, &self.facets, category] {
            hasher.update(column);
            hasher.update([0]);
        }
        hasher.update(&self.profile);
    }
}

fn push(column: &mut String, token: &str) {
    if !column.is_empty() {
        column.push(' ');
    }
    column.push_str(token);
}

/// The words of a listing with their fields.
#[derive(Default)]
pub(crate) struct ListingWords {
    /// All words concatenated, including repeats.
    text: String,
    found: Vec<Occurrence>,
    /// The listing's total word count.
    length: u16,
}

/// One occurrence of a word, or all of them after merging.
#[derive(Clone, Copy)]
struct Occurrence {
    from: usize,
    to: usize,
    mark: Mark,
    strong: bool,
}

impl ListingWords {
    pub(crate) fn of(listing: &Listing, name: Option<&str>) -> Self {
        let mut collected = Self::default();
        collected.listing(listing, name.unwrap_or(""));
        collected.merge();
        collected
    }

    pub(crate) fn length(&self) -> u16 {
        self.length
    }

    /// Returns the unique words in order.
    pub(crate) fn words(&self) -> impl ExactSizeIterator<Item = (&str, Mark)> {
        self.found.iter().map(|word| (&self.text[word.from..word.to], word.mark))
    }

    fn listing(&mut self, listing: &Listing, name: &str) {
        self.named(name, field::NAME);
        self.text(&listing.title, field::TITLE, true);
        self.text(&listing.category, field::CATEGORY, true);
        for tag in &listing.tags {
            self.named(tag, field::TAGS);
        }
        for protocol in &listing.protocols {
            self.text(protocol, field::PROTOCOLS, true);
        }
        for skill in &listing.skills {
            self.named(&skill.id, field::SKILLS);
            self.named(&skill.name, field::SKILLS);
            for tag in &skill.tags {
                self.named(tag, field::SKILLS);
            }
        }
        self.text(&listing.summary, field::SUMMARY, false);
        for skill in &listing.skills {
            self.text(&skill.description, field::SKILLS, false);
        }
    }

    /// Adds a name, which counts as an exact match if it is a single word.
    fn named(&mut self, text: &str, field: u8) {
        let first = self.found.len();
        self.text(text, field, true);
        if let [only] = &mut self.found[first..] {
            only.mark.fields |= field::EXACT;
        }
    }

    fn text(&mut self, text: &str, fields: u8, strong: bool) {
        each_word(text, |word| {
            let from = self.text.len();
            self.text.push_str(word);
            let mark = Mark { fields, times: 1 };
            self.found.push(Occurrence { from, to: self.text.len(), mark, strong });
            self.length = self.length.saturating_add(1);
        });
    }

    /// Merges repeated words. At the limit, the earliest words are kept.
    fn merge(&mut self) {
        let Self { text, found, .. } = self;
        let word = |o: &Occurrence| &text[o.from..o.to];
        found.sort_unstable_by(|a, b| word(a).cmp(word(b)).then(a.from.cmp(&b.from)));
        found.dedup_by(|other, one| {
            let same = word(other) == word(one);
            if same {
                one.mark.fields |= other.mark.fields;
                one.mark.times = one.mark.times.saturating_add(1);
                one.strong |= other.strong;
            }
            same
        });
        if found.len() > LISTING_WORDS_MAX {
            found.sort_unstable_by_key(|o| o.from);
            found.truncate(LISTING_WORDS_MAX);
            found.sort_unstable_by(|a, b| word(a).cmp(word(b)));
        }
    }

    fn profile(&self) -> Vec<u8> {
        let mut rows: Vec<_> = self.words().map(|(word, mark)| (hash(word), mark)).collect();
        rows.sort_unstable_by_key(|(hash, mark)| (*hash, mark.fields, mark.times));
        let mut bytes = self.length.to_le_bytes().to_vec();
        for (hash, mark) in rows {
            bytes.extend(hash.to_le_bytes());
            bytes.extend([mark.fields, mark.times]);
        }
        bytes
    }
}

/// A view of an encoded profile.
#[derive(Clone, Copy)]
pub(crate) struct Profile<'a>(pub(crate) &'a [u8]);

impl Profile<'_> {
    /// Returns the listing's total word count.
    pub(crate) fn length(self) -> u16 {
        self.0.first_chunk().map_or(0, |b| u16::from_le_bytes(*b))
    }

    /// Returns a word's fields and frequency.
    pub(crate) fn find(self, word: u32) -> Option<(u8, u8)> {
        let rows = self.0.get(2..)?.as_chunks::<6>().0;
        let key = |row: &[u8; 6]| u32::from_le_bytes([row[0], row[1], row[2], row[3]]);
        let position = rows.binary_search_by_key(&word, key).ok()?;
        Some((rows[position][4], rows[position][5]))
    }
}

/// A filter value: a type letter and a prefix of the value's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Facet(char, u64);

impl Facet {
    fn new(letter: char, value: &str) -> Self {
        let digest = Sha256::digest(value.trim().to_lowercase().as_bytes());
        Self(letter, u64::from_be_bytes(*digest.first_chunk().expect("32 bytes")))
    }

    /// Returns the database token.
    pub(crate) fn text(self) -> String {
        format!("_{}{:016x}", self.0, self.1)
    }

    /// Returns the key for the in-memory index, which includes the type letter.
    pub(crate) fn key(self) -> u64 {
        self.1 ^ u64::from(self.0) << 56
    }
}

fn facet(letter: char, value: &str) -> Facet {
    Facet::new(letter, value)
}

fn kind_letter(kind: EntityKind) -> &'static str {
    match kind {
        EntityKind::Agent => "agent",
        EntityKind::Service => "service",
    }
}

/// Returns the keys of a listing's unique facets.
pub(crate) fn facet_keys(listing: &Listing) -> impl Iterator<Item = u64> {
    facets_of(listing).into_iter().map(Facet::key)
}

/// Returns a listing's unique facets.
fn facets_of(listing: &Listing) -> Vec<Facet> {
    let mut facets = vec![facet('k', kind_letter(listing.kind))];
    if !listing.category.is_empty() {
        facets.push(facet('c', &listing.category));
    }
    facets.extend(listing.owner.iter().map(|o| facet('o', o)));
    facets.extend(listing.tags.iter().map(|t| facet('t', t)));
    facets.extend(listing.protocols.iter().map(|p| facet('p', p)));
    for skill in &listing.skills {
        let names = [&skill.id, &skill.name].into_iter().chain(&skill.tags);
        for name in names {
            facets.push(facet('s', name));
            let others = |word: &str| {
                if word != name {
                    facets.push(facet('s', word))
                }
            };
            each_word(name, others);
        }
    }
    facets.sort_unstable();
    facets.dedup();
    facets
}

/// Converts a filter to groups that each need one match. Status is checked separately.
pub(crate) fn facet_groups(filter: &Filter) -> Vec<Vec<Facet>> {
    let mut groups = Vec::new();
    groups.extend(filter.category.iter().map(|c| vec![facet('c', c)]));
    groups.extend(filter.tags.iter().map(|t| vec![facet('t', t)]));
    groups.extend(filter.skills.iter().map(|s| vec![facet('s', s)]));
    groups.extend(filter.kind.iter().map(|k| vec![facet('k', kind_letter(*k))]));
    groups.extend(filter.owner.iter().map(|o| vec![facet('o', o)]));
    for (kind, lists) in [('t', &filter.tag_groups), ('s', &filter.skill_groups)] {
        let lists = lists.iter().filter(|any| !any.is_empty());
        groups.extend(lists.map(|any| any.iter().map(|word| facet(kind, word)).collect()));
    }
    if !filter.protocols.is_empty() {
        groups.push(filter.protocols.iter().map(|p| facet('p', p)).collect());
    }
    groups
}

/// Returns the fields that contain a word starting with `prefix`.
pub(crate) fn fields_with_prefix(entity: &Entity, prefix: &str) -> u8 {
    let name = entity.record.name.as_ref().map(ToString::to_string);
    let collected = ListingWords::of(&entity.listing, name.as_deref());
    let begun = collected.words().filter(|(word, _)| word.starts_with(prefix));
    begun.fold(0, |fields, (_, mark)| fields | mark.fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_marks_and_width_do_not_matter() {
        assert_eq!(words("Über-Café ＡＢＣ ﬁne"), ["uber", "cafe", "abc", "fine"]);
        assert_eq!(words("翻訳 agent"), ["翻", "訳", "agent"]);
        assert_eq!(words("\"a* OR NEAR(b)\""), ["a", "or", "near", "b"]);
        assert_eq!(words(" \u{301}\0_-"), Vec::<String>::new());
    }

    #[test]
    fn plain_text_is_split_like_any_other() {
        let long = "x".repeat(WORD_CHARS_MAX + 9);
        for text in ["A-b_c 12,x3  Z", "", " .,;", long.as_str(), "a\tb\u{7f}c"] {
            let mut other = words(&format!("{text} \u{e9}"));
            assert_eq!(other.pop().unwrap(), "e");
            assert_eq!(words(text), other, "{text:?}");
        }
    }

    #[test]
    fn a_token_is_plain_ascii() {
        let texts = ["naïve", "Ελλάδα", "हिन्दी", "日本", "x'y\"z", "\u{1F600}1"];
        for word in texts.iter().flat_map(|t| words(t)) {
            let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
            assert!(token(&word).bytes().all(plain), "{word}");
        }
    }

    #[test]
    fn a_profile_finds_its_words_and_their_fields() {
        let listing = Listing {
            title: "German translator".into(),
            summary: "translates german german law".into(),
            tags: vec!["german".into()],
            ..Listing::default()
        };
        let indexed = IndexedText::of(&listing, Some("hermes"));
        let profile = Profile(&indexed.profile);
        assert_eq!(profile.length(), 8);
        let (fields, times) = profile.find(hash("german")).unwrap();
        assert_eq!(fields, field::TITLE | field::TAGS | field::SUMMARY | field::EXACT);
        assert_eq!(times, 4);
        assert_eq!(profile.find(hash("hermes")), Some((field::NAME | field::EXACT, 1)));
        assert_eq!(profile.find(hash("absent")), None);
        assert_eq!(indexed.weak, "law translates");
    }

    #[test]
    fn a_hostile_listing_stays_bounded() {
        let text: String = (0..20_000).map(|n| format!("w{n} ")).collect();
        let listing = Listing { summary: text, ..Listing::default() };
        let indexed = IndexedText::of(&listing, None);
        assert_eq!(indexed.profile.len(), 2 + 6 * LISTING_WORDS_MAX);
    }
}
