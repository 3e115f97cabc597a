//! The record that a member puts into its ticket.

use homing_types::fleet::Membership;

use super::*;
use crate::records::own::OwnRecord;

#[test]
fn a_tickets_record_has_no_membership_and_reuses_no_sequence() {
    let (fleet, ..) = Fleet::new(member);
    let full = fleet.world.agent(DB).own_record().unwrap();
    let now = fleet.world.clock(DB);
    let settings = member(DB, 99);
    let mut own = OwnRecord::new(now, &settings, &key(DB), None);
    own.memberships = Membership::of_record(full);
    let mut publish = || {
        let signed =
            own.sign(now, &key(DB), &settings, &EndpointFacts::default(), &own.floors).unwrap();
        own.keep(now, signed);
        (own.for_ticket().unwrap().clone(), own.record().unwrap().clone())
    };

    let (short, current) = publish();
    assert_eq!(Membership::of_record(&short), []);
    assert_eq!(Membership::of_record(&current).len(), 1);
    assert_eq!(short.sequence.0 + 1, current.sequence.0);

    // The clock has not moved, so no sequence lies between the two records.
    let (for_ticket, current) = publish();
    assert_eq!(for_ticket.bytes(), current.bytes());
}
