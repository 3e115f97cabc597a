//! Who has published each stored file or folder, which decides who may get it from here.
//!
//! A reference cannot say that, because anybody can point a name at any CID. So an origin is noted
//! only on the word of an agent that has shown the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use homing_api::ApiError;
use homing_core::io::Audience;
use homing_types::{ContentId, NodeId};

use super::Store;
use super::shelves::{Shelf, listing};
use super::versions::{Book, Group, Label, Origin};
use crate::content::folder::manifest::Blob;
use crate::content::wire::Source;

impl Source {
    pub(crate) fn origin(&self, me: NodeId) -> Origin {
        if self.publisher == me { Origin::Own } else { Origin::Agent(self.publisher) }
    }
}

impl Book {
    /// Lists the publishers of a file or folder. It has none while it is arriving.
    pub(crate) fn origins_of(&self, root: ContentId) -> BTreeSet<Origin> {
        self.origins.get(root).cloned().unwrap_or_default()
    }

    pub(crate) fn add_origins(&mut self, root: ContentId, more: impl IntoIterator<Item = Origin>) {
        let mut all = self.origins_of(root);
        all.extend(more);
        self.origins.set(root, Some(all));
    }

    /// Notes the publisher that a holder has named.
    pub(crate) fn add_source(&mut self, root: ContentId, source: Source, me: NodeId) {
        self.add_origins(root, [source.origin(me)]);
        if let Some(audience) = source.audience.filter(|it| it.publisher() != me) {
            self.note_audience(audience);
        }
    }

    /// Stores an audience, unless a later one is known.
    pub(crate) fn note_audience(&mut self, audience: Audience) {
        let publisher = audience.publisher();
        if self.audiences.get(publisher).is_none_or(|known| audience.outranks(known)) {
            self.audiences.set(publisher, Some(audience));
        }
    }

    /// Returns whether any stored content is, or may be, this publisher's.
    fn has_content_of(&self, publisher: NodeId) -> bool {
        let mut all = self.origins.rows().values().flatten();
        all.any(|it| *it == Origin::Agent(publisher) || matches!(it, Origin::Named(_)))
    }

    /// Forgets who has published removed content, and the audiences that nothing else needs.
    pub(super) fn forget_origins(&mut self, root: ContentId) {
        let origins = self.origins_of(root);
        self.origins.set(root, None);
        for origin in origins {
            if let Origin::Agent(publisher) = origin
                && !self.has_content_of(publisher)
            {
                self.audiences.set(publisher, None);
            }
        }
    }

    /// Works out the origins of what 0.3.0 has stored, from the references that came with it.
    fn presumed_origins(&self, root: ContentId) -> BTreeSet<Origin> {
        let of_label = |label: &Label| match label {
            Label::Own(_) => Origin::Own,
            Label::Kept(owner, _) => owner.map_or(Origin::Unknown, Origin::Agent),
            Label::Read(text) => {
                text.split_once('/').map_or(Origin::Unknown, |it| Origin::Named(it.0.to_owned()))
            }
        };
        let entries = self.entries(Group::Needing(root));
        // A second name has no versions, and may be for another agent's content.
        let brought =
            entries.filter(|it| !matches!(it.label, Label::Own(_)) || it.versions.contains(&root));
        let mut origins: BTreeSet<_> = brought.map(|it| of_label(&it.label)).collect();
        origins.remove(&Origin::Unknown);
        if origins.is_empty() {
            let naming = self.named.iter().flatten().filter(|(_, cid)| **cid == root);
            origins.extend(naming.map(|(label, _)| of_label(label)));
        }
        if origins.is_empty() { [Origin::Unknown].into() } else { origins }
    }
}

impl Store {
    /// Gives origins to the content that has no row for them. The next change saves those, so that a
    /// keeper with a full disk still serves.
    pub(crate) fn presume_origins(&self) {
        let dirs = [self.shelves.dir(Shelf::Top), self.shelves.partial_dir(Shelf::Top)];
        let roots: Vec<_> = dirs.iter().flat_map(|dir| listing(dir)).map(|it| it.0).collect();
        let mut journal = self.journal.lock();
        let book = &mut journal.book;
        let old = roots.into_iter().filter(|root| book.origins.get(*root).is_none());
        let rows: Vec<_> = old.map(|root| (root, Some(book.presumed_origins(root)))).collect();
        book.origins.apply(rows);
        journal.rewrite_next();
    }

    /// Takes a later audience of a known publisher. It applies even if the disk is full.
    pub(crate) fn update_audience(&self, audience: &Audience) -> Result<(), ApiError> {
        let publisher = audience.publisher();
        let update = |book: &mut Book| {
            if book.audiences.get(publisher).is_some() || book.has_content_of(publisher) {
                book.note_audience(audience.clone());
            }
        };
        // After a fault, the next change writes the whole book.
        self.edit_book(update).inspect_err(|_| {
            let book = &mut self.journal.lock().book;
            update(book);
            book.end_edit();
        })
    }

    /// Returns whether a stored file or folder has all this content.
    pub(crate) fn covers(&self, root: ContentId, content: &[ContentId]) -> bool {
        if !self.shelves.path(Shelf::Top, root).exists() {
            return false;
        }
        let mut missing: BTreeSet<_> = content.iter().filter(|cid| **cid != root).collect();
        if !missing.is_empty() {
            for cid in self.known_contents(root).unwrap_or_default() {
                missing.remove(&cid);
            }
        }
        missing.is_empty()
    }

    /// Lists the stored files and folders that have all this content.
    pub(crate) fn covering(&self, content: &[ContentId]) -> Vec<ContentId> {
        if content.first().is_none_or(|cid| self.shelves.locate(*cid).is_none()) {
            return Vec::new();
        }
        self.roots().into_iter().filter(|root| self.covers(*root, content)).collect()
    }

    /// Lists the contents of a folder that the store has from other publishers, and not from this.
    pub(crate) fn borrowed(&self, root: ContentId, origin: &Origin) -> io::Result<Vec<Blob>> {
        let contents = self.contents(root)?;
        if contents.is_empty() {
            return Ok(Vec::new());
        }

        let (mut same, mut others) = (Vec::new(), Vec::new());
        self.read_book(|book| {
            for (other, origins) in book.origins.rows() {
                if origins.contains(origin) {
                    same.push(*other);
                } else if *other != root || !origins.is_empty() {
                    others.push(*other);
                }
            }
        });

        let wanted: BTreeMap<_, _> = contents.iter().map(|blob| (blob.cid, *blob)).collect();
        let mut borrowed = BTreeMap::<ContentId, Blob>::new();
        for other in others {
            let all = self.with_contents(other)?;
            borrowed.extend(all.iter().filter_map(|cid| wanted.get_key_value(cid)));
        }

        // What this publisher has also supplied, in any of its files or folders, is not borrowed.
        while !borrowed.is_empty()
            && let Some(other) = same.pop()
        {
            for cid in self.with_contents(other)? {
                borrowed.remove(&cid);
            }
        }

        Ok(borrowed.into_values().collect())
    }

    fn with_contents(&self, root: ContentId) -> io::Result<Vec<ContentId>> {
        let mut all = self.known_contents(root)?;
        all.push(root);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_content_belongs_to_the_references_that_brought_it() {
        let (mut book, owner) = (Book::default(), NodeId([1; 32]));
        let cases = [
            (Label::Own("model".into()), Origin::Own),
            (Label::Kept(Some(owner), "model".into()), Origin::Agent(owner)),
            (Label::Read("trainer/runs/1".into()), Origin::Named("trainer".into())),
        ];
        for (n, (label, origin)) in (0..).zip(cases) {
            let cid = ContentId([n; 32]);
            book.expect(Some(&label), cid, true);
            book.complete(&label, cid);
            book.set_current(&Label::Own("second-name".into()), Some(cid));
            assert_eq!(book.presumed_origins(cid), BTreeSet::from([origin]));
        }
        assert_eq!(book.presumed_origins(ContentId([9; 32])), BTreeSet::from([Origin::Unknown]));
    }
}
