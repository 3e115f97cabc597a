//! A home that has missed a withdrawal, or a new start of a name.

use super::*;

/// Returns a restored owner, and what its lost home has signed since: a withdrawal and a new start.
fn restored() -> (References, [Reference; 2]) {
    let (mut lost, mut restored) = (new(1), new(1));
    for owner in [&mut lost, &mut restored] {
        owner.command(at(0), publish("/one", &[])).unwrap();
    }
    let missed = [(1, ReferenceCommand::Withdraw(name())), (2, publish("/two", &[]))];
    let missed = missed.map(|(hour, command)| {
        lost.command(at(hour), command).unwrap();
        view(&lost, at(hour)).reference.unwrap()
    });
    (restored, missed)
}

fn hear(owner: &mut References, reference: &Reference) -> Reference {
    owner.command(at(4), ReferenceCommand::Offer(Box::new(reference.clone()))).unwrap();
    view(owner, at(4)).reference.unwrap()
}

#[test]
fn a_restored_home_follows_a_withdrawal_and_a_new_start_and_never_goes_back() {
    let (mut owner, [withdrawal, new_start]) = restored();
    assert!(hear(&mut owner, &withdrawal).is_withdrawn());
    assert_eq!(hear(&mut owner, &new_start), new_start);
    assert_eq!(hear(&mut owner, &withdrawal), new_start);
    owner.command(at(5), publish("/three", &[])).unwrap();
    let saved = view(&owner, at(5)).reference.unwrap();
    assert!(saved.precedence(&new_start).is_gt());
    assert_eq!(saved.record.name(), new_start.record.name());
}

#[test]
fn what_a_restored_home_has_saved_before_it_hears_stays_the_latest() {
    for index in 0..2 {
        let (mut owner, missed) = restored();
        owner.command(at(3), publish("/three", &[])).unwrap();
        let latest = hear(&mut owner, &missed[index]);
        assert_eq!(latest.record.value_text(), "/three");
        assert!(latest.precedence(&missed[1]).is_gt());
    }
}
