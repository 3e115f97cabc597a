//! Sorted listings and record summaries.

use std::assert_matches;
use std::sync::Arc;

use homing_registry::entity::Source;
use homing_registry::storage::{Browse, Filter, SortKey, Storage, StorageError};

use crate::storage::fixtures::{T0, at, draft, key};

/// Reads a listing one entity per page.
async fn titles(store: &dyn Storage, browse: Browse) -> String {
    let (mut titles, mut after) = (Vec::new(), None);
    for _ in 0..10 {
        let page = store.browse(at(9), &browse, after.as_ref(), 1).await.unwrap();
        titles.extend(page.items.into_iter().map(|entity| entity.listing.title));
        let Some(next) = page.next else { return titles.join(" ") };
        let other = Browse { descending: !browse.descending, ..browse.clone() };
        let foreign = store.browse(at(9), &other, Some(&next), 1).await;
        assert_matches!(foreign, Err(StorageError::Cursor));
        after = Some(next);
    }
    panic!("the listing does not end: {titles:?}");
}

pub(crate) async fn sorted_pages_list_every_match_once(store: Arc<dyn Storage>) {
    let agents = [
        (1, 0, "Cy", "x"),
        (2, 1, "al", "y"),
        (3, 1, "Bo'", "z"),
        (4, 2, "AL", "z"),
        (1, 5, "Cy", "x"),
    ];
    for (n, time, title, tag) in agents {
        let mut agent = draft(n, time).title(title).tags(&[tag]);
        agent.listing.pricing = Some("\0 \\u0000".into());
        store.put(at(time), agent.done()).await.unwrap();
    }
    let by = |sort, descending| Browse { sort, descending, ..Browse::default() };
    let filter = Filter { tag_groups: vec![vec!["x".into(), "y".into()]], ..Filter::default() };
    for (browse, expected) in [
        (by(SortKey::Created, true), "AL Bo' al Cy"),
        (by(SortKey::Updated, false), "al Bo' AL Cy"),
        (by(SortKey::Updated, true), "Cy AL Bo' al"),
        (by(SortKey::Title, false), "al AL Bo' Cy"),
        (Browse { filter, ..by(SortKey::Title, false) }, "al Cy"),
        (Browse { titles: vec!["L".into(), "'".into()], ..by(SortKey::Title, true) }, "Bo' AL al"),
        (Browse { created_min_ms: T0 + 2, ..Browse::default() }, "AL"),
        (Browse { updated_min_ms: T0 + 2, ..Browse::default() }, "Cy AL"),
    ] {
        assert_eq!(titles(&*store, browse).await, expected);
    }
}

pub(crate) async fn summaries_identify_stored_records(store: Arc<dyn Storage>) {
    let (with_card, mut gossiped) = (draft(1, 0).with_card(b"{}").done(), draft(2, 0).done());
    gossiped.source = Source::Gossip;
    for registration in [with_card.clone(), gossiped, draft(3, 0).withdrawn().done()] {
        store.put(at(0), registration).await.unwrap();
    }
    let first = store.registered(0, 1).await.unwrap();
    assert_eq!((first[0].digest, first[0].has_card), (with_card.record.digest(), true));
    assert_eq!(store.summaries(vec![key(1).node_id(), key(9).node_id()]).await.unwrap(), first);
    let rest = store.registered(first[0].position, 9).await.unwrap();
    assert_eq!((rest.len(), rest[0].node_id, rest[0].has_card), (1, key(3).node_id(), false));
    store.writable().await.unwrap();
}
