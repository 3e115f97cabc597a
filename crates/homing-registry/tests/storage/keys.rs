//! Records of identities whose key is replaced.

use std::assert_matches;
use std::sync::Arc;

use homing_registry::limits::SEQUENCE_MAX;
use homing_registry::storage::{Put, Registration, Storage};
use homing_types::root::Predecessor;
use homing_types::{Generation, RootKey, Seq, Wall};

use crate::storage::fixtures::{Draft, HOUR, T0, at, draft, key};

/// Signs a draft of identity 1 with the key that was issued `generation` ms after [`T0`].
fn signed(draft: Draft, generation: u64) -> Registration {
    let working =
        RootKey::of(&key(1)).unwrap().issue(Wall(T0 + generation), [5; 32], Predecessor::default());
    let record = draft.record.clone().sign(&working.unwrap()).unwrap();
    Registration { record, ..draft.done() }
}

pub(crate) async fn a_later_generation_wins_and_is_remembered(store: Arc<dyn Storage>) {
    let id = key(1).node_id();
    let put = async |ms, registration| store.put(at(ms), registration).await.unwrap();
    let exhausted = |ms| {
        let mut draft = draft(1, ms).lives(HOUR);
        draft.record.sequence = Seq(SEQUENCE_MAX);
        draft
    };
    let refused = |generation| Put::Superseded { current: Generation(T0 + generation) };
    put(0, exhausted(0).done()).await;
    assert!(store.heartbeat(&id, Wall(T0 + 50_000), b"signed").await.unwrap());
    assert_eq!(put(1, signed(draft(1, 1), 1)).await, Put::Updated);
    assert_eq!(store.entity(&id).await.unwrap().unwrap().heartbeat, None);
    assert_eq!(put(2, exhausted(2).done()).await, refused(1));
    assert_matches!(put(2, signed(draft(1, 0), 1)).await, Put::Stale { .. });

    // The floor that an expired record leaves does not hold back a later key.
    assert_eq!(put(3, signed(exhausted(3), 1)).await, Put::Updated);
    store.sweep(at(2 * HOUR)).await.unwrap();
    assert_eq!(put(2 * HOUR, signed(draft(1, 4).withdrawn(), 2)).await, Put::Created);

    let late = 900 * HOUR;
    store.sweep(at(late)).await.unwrap();
    assert_eq!(store.entity(&id).await.unwrap(), None);
    assert_eq!(put(late, signed(exhausted(late), 1)).await, refused(2));
    assert_eq!(put(late, signed(draft(1, late), 2)).await, Put::Created);
}

pub(crate) async fn a_retirement_is_final_however_late_it_arrives(store: Arc<dyn Storage>) {
    let record = RootKey::of(&key(1)).unwrap().retire(Wall(T0)).unwrap();
    let (retirement, late) = (Registration { record, ..draft(1, 0).done() }, 100 * HOUR);
    store.put(at(late), signed(draft(1, late), 1)).await.unwrap();
    assert_eq!(store.put(at(late), retirement).await.unwrap(), Put::Updated);
    assert_eq!(store.sweep(at(2 * late)).await.unwrap().tombstones, 1);
    let again = store.put(at(2 * late), signed(draft(1, 2 * late), 2 * late)).await.unwrap();
    assert_eq!(again, Put::Superseded { current: Generation::RETIRED });
}
