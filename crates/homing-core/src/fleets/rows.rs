//! The stored form of fleets. A row's key is the fleet ID, a letter and the ID of its subject.

use std::collections::BTreeMap;

use homing_types::fleet::{FleetId, Ledger, Membership, Notice, NoticeId};
use homing_types::{Name, NodeId, Now, PublicKey};
use minicbor::bytes::ByteVec;

use super::directory::Member;
use super::short_names::ShortName;
use super::wire::Title;
use super::{Application, Fleet, Fleets, FleetsOutput, Status};
use crate::io::{FleetWrite, Presence};

/// The subject of a row.
#[derive(Clone, Copy)]
pub(super) enum Row {
    Notice(NoticeId),
    Own,
    Application,
    Member(NodeId),
    Confirmation(NodeId),
    Use(PublicKey, NodeId),
    Administered,
    Left,
    Recovered,
    Blank,
    Withheld,
    Transfer,
    Census,
    List,
    Offer,
    StandIns,
    Addresses(NodeId),
    Title(NameHash),
    ShortName(NameHash),
}

/// Stands for a name in a row's key. The value has the name itself.
type NameHash = [u8; 16];

/// The membership, seniority, `left` flag and presence of a [`Member`].
type StoredMember = (ByteVec, i64, bool, Presence);

impl Row {
    pub(super) fn title(name: &Name) -> Self {
        Self::Title(NoticeId::of(name.as_str().as_bytes()).0)
    }

    pub(super) fn short_name(name: &Name) -> Self {
        Self::ShortName(NoticeId::of(name.as_str().as_bytes()).0)
    }

    fn key(self, fleet: FleetId) -> Vec<u8> {
        let (letter, subject) = match self {
            Row::Notice(id) => (b'n', id.0.to_vec()),
            Row::Own => (b'o', Vec::new()),
            Row::Application => (b'a', Vec::new()),
            Row::Member(id) => (b'm', id.0.to_vec()),
            Row::Confirmation(id) => (b'p', id.0.to_vec()),
            Row::Use(invitation, id) => (b'u', [invitation.0, id.0].concat()),
            Row::Administered => (b'd', Vec::new()),
            Row::Recovered => (b'r', Vec::new()),
            Row::Blank => (b'b', Vec::new()),
            Row::Withheld => (b'w', Vec::new()),
            Row::Transfer => (b't', Vec::new()),
            Row::Census => (b'c', Vec::new()),
            Row::List => (b'l', Vec::new()),
            Row::Offer => (b'f', Vec::new()),
            Row::StandIns => (b's', Vec::new()),
            Row::Addresses(id) => (b'v', id.0.to_vec()),
            Row::Title(name) => (b'y', name.to_vec()),
            Row::ShortName(name) => (b'z', name.to_vec()),
            Row::Left => (b'x', Vec::new()),
        };
        [&fleet.0.0[..], &[letter], &subject].concat()
    }

    fn parse(key: &[u8]) -> Option<(FleetId, Self)> {
        let (fleet, rest) = key.split_first_chunk()?;
        let row = match rest.split_first()? {
            (b'n', id) => Row::Notice(NoticeId(id.try_into().ok()?)),
            (b'o', _) => Row::Own,
            (b'a', _) => Row::Application,
            (b'm', id) => Row::Member(NodeId(id.try_into().ok()?)),
            (b'p', id) => Row::Confirmation(NodeId(id.try_into().ok()?)),
            (b'u', both) => Row::Use(PublicKey(*both.first_chunk()?), NodeId(*both.last_chunk()?)),
            (b'd', _) => Row::Administered,
            (b'r', _) => Row::Recovered,
            (b'b', _) => Row::Blank,
            (b'w', _) => Row::Withheld,
            (b't', _) => Row::Transfer,
            (b'c', _) => Row::Census,
            (b'l', _) => Row::List,
            (b'f', _) => Row::Offer,
            (b's', _) => Row::StandIns,
            (b'v', id) => Row::Addresses(NodeId(id.try_into().ok()?)),
            (b'x', _) => Row::Left,
            (b'y', name) => Row::Title(name.try_into().ok()?),
            (b'z', name) => Row::ShortName(name.try_into().ok()?),
            _ => return None,
        };
        Some((FleetId(PublicKey(*fleet)), row))
    }
}

impl FleetWrite {
    /// Returns whether the row is a notice in a ledger.
    #[must_use]
    pub fn is_notice(&self) -> bool {
        matches!(Row::parse(&self.key), Some((_, Row::Notice(_))))
    }

    /// Returns whether the row holds an act of this agent, such as a join or a counted use, rather
    /// than something that it has learnt from others.
    #[must_use]
    pub fn is_own(&self) -> bool {
        let row = Row::parse(&self.key).map(|(_, row)| row);
        !matches!(
            row,
            Some(
                Row::Notice(_)
                    | Row::Member(_)
                    | Row::Confirmation(_)
                    | Row::Census
                    | Row::List
                    | Row::StandIns
                    | Row::Addresses(_)
                    | Row::Title(_)
                    | Row::ShortName(_)
            )
        )
    }
}

fn parse_member(value: &[u8]) -> Option<Member> {
    let (bytes, seniority, left, presence): StoredMember = minicbor::decode(value).ok()?;
    let membership = Membership::parse(&bytes).ok()?;
    let (departure, status, reported, pending, used) = Default::default();
    Some(Member {
        membership,
        seniority,
        left,
        departure,
        presence,
        status,
        reported,
        pending,
        pending_name: None,
        displaced: None,
        earlier: None,
        addresses: None,
        used,
    })
}

/// Returns this agent's stored memberships and applications, which may need renewing.
#[must_use]
pub fn stored_memberships(rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> Vec<Membership> {
    let own = rows.iter().filter_map(|(key, value)| match Row::parse(key)? {
        (id, Row::Own) => Some((id, parse_member(value)?.membership)),
        (id, Row::Application) => Some((id, Membership::parse(value).ok()?)),
        _ => None,
    });
    own.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Returns the stored ledgers of the fleets that this agent has joined or administers.
pub(super) fn involved_ledgers(rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> Vec<Ledger> {
    let rows = || rows.iter().filter_map(|(key, value)| Some((Row::parse(key)?, value)));
    let mut notices: BTreeMap<FleetId, Vec<Notice>> = rows()
        .filter(|((_, row), _)| matches!(row, Row::Own | Row::Application | Row::Administered))
        .map(|((id, _), _)| (id, Vec::new()))
        .collect();
    for ((id, row), value) in rows() {
        if let (Row::Notice(_), Some(all)) = (row, notices.get_mut(&id)) {
            all.extend(Notice::parse(value));
        }
    }
    notices.into_values().flat_map(Ledger::restore).collect()
}

impl Fleets {
    /// Loads the stored rows, skipping any that cannot be read.
    pub fn restore(&mut self, now: Now, rows: &BTreeMap<Vec<u8>, Vec<u8>>) {
        self.restore_rows(now, rows);
        for id in self.fleets.keys().copied().collect::<Vec<_>>() {
            self.complete_titles(now, id);
            let stored = |row: Row| rows.get(&row.key(id)).map(Vec::as_slice);
            if self.public {
                self.restore_list(now, id, stored(Row::List));
            } else {
                self.fleet_mut(id).census.latest =
                    stored(Row::Census).and_then(|it| minicbor::decode(it).ok());
            }
        }
    }

    fn restore_rows(&mut self, now: Now, rows: &BTreeMap<Vec<u8>, Vec<u8>>) {
        let rows = || rows.iter().filter_map(|(key, value)| Some((Row::parse(key)?, value)));

        // The ledgers come first, because many of the other rows need their fleet to exist.
        let mut notices: BTreeMap<FleetId, Vec<Notice>> = BTreeMap::new();
        for ((id, _), value) in rows().filter(|((_, row), _)| matches!(row, Row::Notice(_))) {
            notices.entry(id).or_default().extend(Notice::parse(value));
        }
        for ledger in notices.into_values().flat_map(Ledger::restore) {
            self.fleets.insert(ledger.id(), Box::new(Fleet::new(ledger)));
        }

        let mut blank = Vec::new();
        for ((id, row), value) in rows() {
            match (row, self.fleets.get_mut(&id)) {
                (Row::Left, _) => {
                    self.left.insert(id);
                }
                (Row::Offer, _) => {
                    // A choice that cannot be read offers nothing.
                    self.offers.insert(id, minicbor::decode(value).unwrap_or(Some(Vec::new())));
                }
                (Row::Recovered, _) => {
                    self.recovered.insert(id);
                }
                (Row::Withheld, _) => {
                    self.withheld.extend(Membership::parse(value).map(|m| (id, m)))
                }
                (Row::Use(invitation, member), _) => {
                    self.uses.insert((id, invitation, member));
                }
                (Row::Own | Row::Member(_), _) => {
                    let Some(mut member) = parse_member(value) else { continue };
                    let running = !self.public || matches!(row, Row::Own);
                    member.status = Status { running, ..Status::default() };
                    if member.membership.is_ephemeral() {
                        // It leaves the lists unless it shows up, like one whose link has closed.
                        member.presence.last_seen = Some(now.wall);
                    }
                    self.open(id, member.membership.fleet_name()).directory.insert(member);
                }
                (Row::Application, Some(fleet)) => {
                    let membership = Membership::parse(value).ok();
                    fleet.application =
                        membership.map(|membership| Application::new(now, membership));
                }
                // These rows sort after those of the members.
                (Row::Confirmation(node), Some(fleet)) => {
                    fleet.directory.set_pending(node, Notice::parse(value).ok());
                }
                (Row::Addresses(node), Some(fleet)) => {
                    if let Some(member) = fleet.directory.member_mut(node) {
                        member.addresses = minicbor::decode(value).ok();
                    }
                }
                (Row::StandIns, Some(fleet)) => {
                    fleet.stand_ins = minicbor::decode(value).unwrap_or_default();
                    fleet.has_stored_stand_ins = !fleet.stand_ins.members.is_empty();
                }
                (Row::Transfer, Some(fleet)) => {
                    fleet.transfers.extend(Membership::parse(value).map(|it| (it.node_id(), it)));
                }
                (Row::Title(_), Some(fleet)) => {
                    let title = minicbor::decode::<Title>(value).ok();
                    fleet.directory.titles.extend(title.map(|it| (it.name.clone(), it)));
                }
                (Row::ShortName(_), _) => {
                    let first_use = minicbor::decode::<ShortName>(value).ok();
                    self.short_names.extend(first_use.map(|it| (it.name.clone(), it)));
                }
                (Row::Administered, Some(fleet)) => fleet.administered = true,
                (Row::Blank, _) => blank.push(id),
                _ => {}
            }
        }

        // A fleet without a ledger exists only once the row of a member has opened it.
        for id in blank {
            if let Some(fleet) = self.fleets.get_mut(&id) {
                fleet.may_have_lost_store = true;
            }
        }
    }

    pub(super) fn write(&mut self, id: FleetId, row: Row, value: Option<&[u8]>) {
        if matches!(row, Row::Member(_) | Row::Confirmation(_)) {
            self.schedule_census(id);
        }
        match row {
            Row::Member(node) => {
                self.note_affected(id, node);
                self.queue_for_stand_ins(id, node);
            }
            Row::Confirmation(node) => self.queue_for_stand_ins(id, node),
            Row::Use(..) | Row::Census | Row::List | Row::StandIns | Row::Addresses(_) => {}
            Row::Title(_) | Row::ShortName(_) => {}
            _ => {
                self.affected.everyone = true;
                self.touch_replicas();
            }
        }
        let write = FleetWrite { key: row.key(id), value: value.map(<[u8]>::to_vec) };
        self.outputs.push_back(FleetsOutput::Persist(write));
    }

    /// Stores a member, or deletes its row if the directory no longer has it.
    pub(super) fn write_member(&mut self, id: FleetId, node: NodeId) {
        let value =
            self.fleets.get(&id).and_then(|fleet| fleet.directory.member(node)).map(|member| {
                let bytes = member.membership.bytes().to_vec().into();
                let stored: StoredMember =
                    (bytes, member.seniority, member.left, member.presence.clone());
                homing_types::cbor::encode(&stored)
            });
        let row = if node == self.me { Row::Own } else { Row::Member(node) };
        self.write(id, row, value.as_deref());
    }

    /// Deletes a fleet, except for the counted uses and the short names, which must outlast it.
    pub(super) fn forget(&mut self, id: FleetId) {
        let Some(fleet) = self.fleets.remove(&id) else { return };
        if !fleet.tags.is_empty() {
            self.replica_log.note_all();
        }
        let notices = fleet.directory.ledger.notices().map(|notice| Row::Notice(notice.id()));
        let titles = fleet.directory.titles.keys().map(Row::title);
        for row in notices.chain(titles).chain([
            Row::Application,
            Row::Administered,
            Row::Blank,
            Row::Transfer,
            Row::Census,
            Row::List,
            Row::StandIns,
        ]) {
            self.write(id, row, None);
        }
        for member in fleet.directory.iter() {
            self.delete_rows(member);
        }
    }

    /// Deletes the rows of a member that is no longer in a directory.
    pub(super) fn delete_rows(&mut self, member: &Member) {
        let (id, node) = (member.membership.fleet(), member.membership.node_id());
        self.write_member(id, node);
        if member.pending.is_some() {
            self.write(id, Row::Confirmation(node), None);
        }
        if member.addresses.is_some() && !self.public {
            self.write(id, Row::Addresses(node), None);
        }
    }
}
