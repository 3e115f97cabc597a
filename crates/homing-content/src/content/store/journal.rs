//! The file `.versions`: one line of JSON with the whole [`Book`], and one for each change since.
//!
//! It is rewritten once the changes are as long as the book, so a change costs the same on average
//! however many references there are. A small book is always one line, which 0.3.0 reads too.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use super::shelves::{Shelf, Shelves};
use super::versions::{Book, Change, Group};
use crate::content::limits::FEW_REFERENCES;

/// The book, and the state of its file.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub book: Book,
    /// The bytes that can be appended. None can after a start or a fault, as the end may be torn.
    room: usize,
}

impl Journal {
    /// Reads the file. In a damaged one nothing is automatic, so that nothing is removed.
    pub(super) fn load(shelves: &Shelves) -> Self {
        let mut journal = Self::default();
        let Ok(bytes) = std::fs::read(path(shelves)) else { return journal };
        let lines = bytes.split(|byte| *byte == b'\n');
        let mut changes: Vec<Option<Change>> =
            lines.map(|it| serde_json::from_slice(it).ok()).collect();
        // A change that a crash has torn never counted.
        if matches!(changes[..], [_, .., None]) {
            changes.pop();
        }
        let is_damaged = changes.contains(&None);
        if is_damaged {
            tracing::warn!("cannot read all of content/.versions, so no stored version is removed");
        }
        for mut change in changes.into_iter().flatten() {
            if is_damaged {
                change.automatic.clear();
            }
            journal.book.apply(change);
        }
        journal
    }

    /// Changes the book, unless the change cannot be saved.
    pub(super) fn edit<T>(
        &mut self,
        shelves: &Shelves,
        edit: impl FnOnce(&mut Book) -> T,
    ) -> io::Result<T> {
        let result = edit(&mut self.book);
        let (change, undo) = self.book.end_edit();
        if change != Change::default()
            && let Err(error) = self.save(shelves, &change)
        {
            self.book.apply(undo);
            return Err(error);
        }
        Ok(result)
    }

    /// Makes the next change write the whole book.
    pub(super) fn rewrite_next(&mut self) {
        self.room = 0;
    }

    fn save(&mut self, shelves: &Shelves, change: &Change) -> io::Result<()> {
        let line = format!("\n{}", serde_json::to_string(change)?);
        if let Some(room) = std::mem::take(&mut self.room).checked_sub(line.len())
            && self.book.count(Group::All).max(self.book.origins.rows().len() / 8) > FEW_REFERENCES
            && append(shelves, &line).is_ok()
        {
            self.room = room;
            return Ok(());
        }
        let whole = serde_json::to_vec(&self.book.whole())?;
        shelves.prepare(Shelf::Top)?;
        homing_os::disk::replace_file(&path(shelves), &whole)?;
        self.room = whole.len();
        Ok(())
    }
}

fn append(shelves: &Shelves, line: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path(shelves))?;
    file.write_all(line.as_bytes())?;
    file.sync_data()
}

fn path(shelves: &Shelves) -> PathBuf {
    shelves.dir(Shelf::Top).join(".versions")
}

#[cfg(test)]
mod tests {
    use homing_types::ContentId;
    use proptest::prelude::*;
    use tempfile::TempDir;

    use super::*;
    use crate::content::Label;

    fn act(book: &mut Book, (kind, name, content): (u8, u8, u8)) {
        let (label, cid) = (Label::Own(format!("run-{name}")), ContentId([content; 32]));
        match kind {
            0 => book.expect(Some(&label), cid, false),
            1 => book.complete(&label, cid),
            2 => book.set_current(&label, Some(cid)),
            3 => book.release(&label),
            _ => book.forget(cid),
        }
    }

    fn large() -> (TempDir, Shelves, Journal) {
        let dir = TempDir::new().unwrap();
        let (shelves, mut journal) = (Shelves::at(dir.path().join("content")), Journal::default());
        journal.edit(&shelves, |book| (0..80).for_each(|n| act(book, (0, n, n)))).unwrap();
        (dir, shelves, journal)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn a_crash_loses_only_the_change_that_it_tears(
            steps in prop::collection::vec((0..5_u8, 0..4_u8, 0..6_u8), 1..20),
            torn in 1..100_usize,
        ) {
            let (_dir, shelves, mut journal) = large();
            let first = std::fs::read(path(&shelves)).unwrap();
            for step in steps {
                journal.edit(&shelves, |book| act(book, step)).unwrap();
            }
            let saved = journal.book.whole();
            journal.edit(&shelves, |book| act(book, (0, 99, 99))).unwrap();
            let bytes = std::fs::read(path(&shelves)).unwrap();
            prop_assert!(bytes.starts_with(&first), "the book was not written again");
            std::fs::write(path(&shelves), &bytes[..bytes.len() - torn]).unwrap();
            let mut journal = Journal::load(&shelves);
            prop_assert_eq!(journal.book.whole(), saved);
            journal.edit(&shelves, |book| act(book, (0, 98, 98))).unwrap();
            prop_assert_eq!(Journal::load(&shelves).book.whole(), journal.book.whole());
        }
    }

    #[test]
    fn a_damaged_line_makes_all_content_stay() {
        let (_dir, shelves, mut journal) = large();
        append(&shelves, "\ndamaged").unwrap();
        journal.edit(&shelves, |book| act(book, (0, 99, 99))).unwrap();
        let book = Journal::load(&shelves).book;
        assert_eq!((book.count(Group::All), book.whole().automatic.len()), (81, 0));
    }

    #[test]
    fn a_change_that_cannot_be_saved_is_undone() {
        let (_dir, shelves, mut journal) = large();
        let saved = journal.book.whole();
        std::fs::remove_file(path(&shelves)).unwrap();
        std::fs::create_dir(path(&shelves)).unwrap();
        for step in [(0, 99, 99), (1, 1, 1), (3, 2, 2), (4, 3, 3)] {
            journal.edit(&shelves, |book| act(book, step)).unwrap_err();
            assert_eq!(journal.book.whole(), saved);
        }
    }
}
