//! Changes members from afar: their names and tags, and the key that they depend on.

use std::time::Duration;

use homing_api::documents::FleetMember;
use homing_api::fleet_upkeep::AssignMember;
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING, Plan};
use homing_control::problem::fleet as problem;
use homing_core::fleets::replacement;
use homing_core::io::RosterEntry;
use homing_os::{boxed, spelling};
use homing_types::fleet::{Assignment, Body, Invitation, Ledger, Notice, Party};
use homing_types::{Name, NodeId, PublicKey};

use crate::access::Transition;
use crate::admin::Admin;
use crate::clock;
use crate::desk::client::Silence;
use crate::hearing::key_refused;
use crate::history::is_own;
use crate::invitations::{describe_tags, tags};
use crate::losses::is_dismissed;
use crate::policy_conflict::holder;
use crate::policy_tests::Subject;
use crate::renaming::Renaming;

/// How long a running member may take to use a confirmation.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// What an assignment changes.
struct Reassignment<'a> {
    member: &'a FleetMember,
    /// The member's latest invitation or confirmation.
    basis: &'a Notice,
    name: Option<&'a Name>,
    tags: Option<&'a [Name]>,
}

impl Admin<'_> {
    /// Gives a member another name, other tags or both. One that is away takes them when it returns.
    #[boxed]
    pub async fn assign(&self, request: &AssignMember) -> Result<FleetChange, ApiError> {
        let name = request.name.as_deref().map(parse_name).transpose()?;
        let tags = request.tags.as_deref().map(tags).transpose()?;
        if name.is_none() && tags.is_none() {
            return Err(ApiError::new(Code::Usage, "an assignment needs a name or tags"));
        }
        let wanted = std::slice::from_ref(&request.member);
        let _turn = self.take_turn().await?;
        let mut ledger = self.ledger_for(request.fleet.as_deref(), wanted).await?;
        self.hear(&mut ledger).await?;
        let entries = self.whole_roster(&ledger).await?;
        let members = self.members(&ledger).await?;
        let member = self.find(ledger.name(), &members, &request.member).await?;
        let id = member.node_id;
        let entry = entries.iter().find(|entry| entry.membership.node_id() == id);
        let entry = entry.ok_or_else(|| self.members_unknown(&ledger))?;

        // The members are listed by the names that they hold, which leaves out a claim that has failed.
        let is_holder =
            |id| members.iter().any(|it| it.node_id == id && it.membership.name.is_some());
        let is_in_the_way = |other: &&RosterEntry| {
            name.is_some()
                && name_of(&ledger, other) == name
                && is_holder(other.membership.node_id())
        };
        if let Some(other) =
            entries.iter().filter(is_in_the_way).find(|it| it.membership != entry.membership)
        {
            return Err(name_in_use(&ledger, other));
        }
        // A member whose later token has ended meanwhile returns with its earlier confirmation.
        let has_ended = !entry.membership.invitation().is_lasting()
            && ledger.expiry(&entry.membership) <= clock::wall();
        let basis = entry.pending.as_ref().filter(|_| has_ended).unwrap_or(basis(&ledger, entry));
        let present = basis.invitation().map(|invitation| &invitation.tags);
        let held = name_of(&ledger, entry)
            .filter(|claimed| is_holder(id) || entry.membership.name.as_ref() != Some(claimed));
        let is_same = (name.is_none() || name == held) && tags.iter().all(|it| Some(it) == present);
        let is_enforced = ledger.check_terms(id, entry.membership.notice()).is_err();
        let claimed = name_of(&ledger, entry);
        let mut plan = Plan::on(&(id, &claimed, present));
        if is_same && (basis == entry.membership.notice() || is_enforced) {
            if request.apply.dry_run {
                return Ok(self.planned(plan, &ledger));
            }
            return Ok(self.applied(plan, self.publish(&ledger).await?));
        }

        // A name belongs to the role of its first claimant, which may be a host that was replaced.
        let would_take_name = |other: &&RosterEntry| {
            !other.presence.online
                && other.membership.since < entry.membership.since
                && name_of(&ledger, other) == claimed
                && tags.as_ref().is_some_and(|tags| !other.membership.has_tags(tags))
        };
        if name.is_none()
            && entry.holds_name
            && let Some(other) = entries.iter().find(would_take_name)
        {
            let other = other.membership.node_id().fmt_short();
            let message = format!("with other tags, {} would lose its name", request.member);
            return Err(ApiError::new(Code::NameTaken, message)
                .why(format!("it would return to {other}, which had it before and is offline"))
                .hint(format!("remove that member first: {HOMING} fleet remove {other}")));
        }
        if let Some(new_name) = name.as_ref().filter(|_| name != claimed)
            && let Some((_, policy)) = ledger.policy()
        {
            // New tags are meant to change access, so both names are judged with them.
            let tags = tags.as_ref().or(present).map_or(&[][..], Vec::as_slice);
            let party = Party { name: claimed.as_ref(), tags, ..entry.membership.party() };
            let holds_name = member.membership.name.is_some() || claimed != entry.membership.name;
            Renaming { member: party, holds_name, new_name }.check(ledger.name(), policy)?;
        }

        let change = Reassignment {
            member,
            basis,
            name: name.as_ref().filter(|_| name != held),
            tags: tags.as_deref().filter(|_| tags.as_ref() != present),
        };
        self.plan_assignment(&mut plan, &ledger, &members, &change).await;
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        // The member gets its new terms first, so that it is never without any.
        let Assignment { confirmation, reassignment, .. } =
            self.keyring.edit(&mut ledger, |signer| {
                let (now, membership) = (clock::wall(), &entry.membership);
                signer.ledger.assign(
                    now,
                    signer.key,
                    membership,
                    basis,
                    name.as_ref(),
                    tags.as_deref(),
                )
            })?;
        if !self.hand_over(&ledger, &[confirmation]).await?.is_empty() {
            let message = format!("{} has not taken its new name or tags yet", request.member);
            return Err(ApiError::new(Code::Timeout, message)
                .why("it has stopped answering; the change is signed, and applies when it answers")
                .hint(format!(
                    "repeat this to end its old tags, or assign the old values to undo it: \
                     {HOMING} fleet members"
                )));
        }
        self.keyring.edit(&mut ledger, |signer| {
            signer.make_room();
            signer.ledger.insert(clock::wall(), reassignment)
        })?;
        Ok(self.applied(plan, self.publish(&ledger).await?))
    }

    async fn plan_assignment(
        &self,
        plan: &mut Plan,
        ledger: &Ledger,
        members: &[FleetMember],
        change: &Reassignment<'_>,
    ) {
        let subject = Subject::of_member(change.member);
        let label = &subject.label;
        if let Some(name) = change.name {
            plan.change(format!("rename {label} to {name}"));
        }
        if let Some(tags) = change.tags {
            let (new, old) = (describe_tags(tags), describe_tags(subject.party().tags));
            plan.change(format!("give {label} {new} instead of {old}"));
            let own = self.keyring.public_key(ledger);
            plan.undoes.extend(undone_tags(ledger, own, change.basis, tags));
        }
        if !plan.changed {
            plan.change(format!("end the earlier name and tags of {label}"));
        }

        if let Some((_, policy)) = ledger.policy() {
            let others = members.iter().filter(|other| other.node_id != subject.node_id);
            let others: Vec<_> = others.map(Subject::of_member).collect();
            let mut transition = Transition::of_policy([policy; 2], &others);
            transition.members.push([subject.clone(), subject.assigned(change.name, change.tags)]);
            self.add_impact(plan, ledger, &transition).await;
        }
    }

    /// Signs the confirmations with which the members of a delegate outlast its dismissal.
    pub(crate) fn adoptions(
        &self,
        ledger: &Ledger,
        entries: &[RosterEntry],
        delegate: PublicKey,
    ) -> Result<Vec<Notice>, ApiError> {
        let key = self.keyring.key(ledger.name())?;
        let invited =
            entries.iter().filter(|entry| basis(ledger, entry).inviter() == Some(delegate));
        let staying = invited.filter(|entry| {
            entry.pending.is_some() || ledger.can_return(clock::wall(), &entry.membership)
        });
        let adopt =
            |it: &RosterEntry| ledger.adopt(clock::wall(), &key, &it.membership, basis(ledger, it));
        staying
            .map(adopt)
            .collect::<Result<_, _>>()
            .map_err(|e| problem::of_signing(ledger.name(), &e))
    }

    /// Delivers confirmations, and waits until each is in use or is held for a member that is away.
    /// Returns the members for which neither has happened.
    pub(crate) async fn hand_over(
        &self,
        ledger: &Ledger,
        confirmations: &[Notice],
    ) -> Result<Vec<NodeId>, ApiError> {
        self.keyring.record_confirmations(ledger.name(), confirmations)?;
        self.send(ledger, confirmations, false).await?;
        let deadline = clock::since_boot().after(ADOPTION_TIMEOUT);
        loop {
            let entries = self.whole_roster(ledger).await?;
            let roster = self.roster(ledger).await?.members;
            let is_online = |id| roster.iter().any(|member| member.node_id == id && member.online);
            let is_settled = |notice: &Notice, id| {
                entries.iter().filter(|entry| entry.membership.node_id() == id).any(|entry| {
                    entry.membership.notice() == notice
                        || (entry.pending.as_ref() == Some(notice) && !is_online(id))
                })
            };
            let open = confirmations.iter().filter_map(|notice| {
                let id = notice.invitation().and_then(Invitation::confirmed)?.node_id();
                (!is_settled(notice, id)).then_some(id)
            });
            let open: Vec<_> = open.collect();
            if open.is_empty() || clock::since_boot() >= deadline {
                return Ok(open);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the signed memberships, and fails unless the fleet has been heard.
    pub(crate) async fn whole_roster(&self, ledger: &Ledger) -> Result<Vec<RosterEntry>, ApiError> {
        self.signed_roster(ledger).await?.ok_or_else(|| self.members_unknown(ledger))
    }

    pub(crate) fn members_unknown(&self, ledger: &Ledger) -> ApiError {
        let error = problem::members_unknown(ledger.name(), self.daemon.is_some());
        let hearings = self.hearings.lock();
        match hearings.get(&ledger.id()).and_then(|hearing| hearing.silences.first()) {
            Some((_, Silence::UnknownKey)) => key_refused(ledger.name()),
            Some((relay, Silence::Unavailable(cause))) => {
                // A restored backup knows only the relays of its time.
                let hint = format!(
                    "{}; if the fleet has moved to another relay, name that: {HOMING} fleet relay \
                     add URL --fleet {}",
                    error.hint.as_deref().unwrap_or("retry"),
                    ledger.name()
                );
                error
                    .why(format!("relay {} has not answered: {cause}", relay.authority()))
                    .hint(hint)
            }
            _ => error,
        }
    }
}

/// Lists the tags that another administrator has given or taken, and that `wanted` returns to what
/// the member's invitation had.
fn undone_tags(
    ledger: &Ledger,
    own: Option<PublicKey>,
    basis: &Notice,
    wanted: &[Name],
) -> Vec<String> {
    let is_its_assignment = |notice: &&Notice| {
        matches!(notice.body(), Body::Reassignment { .. }) && notice.issued() == basis.issued()
    };
    let Some(signer) = ledger.notices().find(is_its_assignment).map(Notice::signer) else {
        return Vec::new();
    };
    let Some(present) = basis.invitation() else { return Vec::new() };
    let Some(first) = ledger.invitation(&present.key).and_then(Notice::invitation) else {
        return Vec::new();
    };
    if is_own(ledger, own, signer) || is_dismissed(ledger, signer) {
        return Vec::new();
    }

    let who = holder(ledger, signer);
    let taken = first.tags.iter().filter(|tag| !present.tags.contains(tag));
    let given = present.tags.iter().filter(|tag| !first.tags.contains(tag));
    let returned = taken.filter(|tag| wanted.contains(tag));
    let dropped = given.filter(|tag| !wanted.contains(tag));
    (returned.map(|tag| format!("it would give back tag:{tag}, which {who} has taken")))
        .chain(dropped.map(|tag| format!("it would take tag:{tag}, which {who} has given")))
        .collect()
}

/// Returns the latest invitation or confirmation of a member, which it may not use yet.
fn basis<'a>(ledger: &Ledger, entry: &'a RosterEntry) -> &'a Notice {
    let own = entry.membership.notice();
    let pending = entry.pending.as_ref();
    let is_replaced = replacement(ledger, &entry.membership, pending).is_some();
    pending.filter(|pending| is_replaced || pending.issued() >= own.issued()).unwrap_or(own)
}

/// Returns the name that a member has, or is about to take.
fn name_of(ledger: &Ledger, entry: &RosterEntry) -> Option<Name> {
    let assigned = basis(ledger, entry).invitation().and_then(|it| it.names.as_ref()?.only_name());
    assigned.or(entry.membership.name.clone())
}

fn parse_name(text: &str) -> Result<Name, ApiError> {
    spelling::name(text)
        .map_err(|why| ApiError::new(Code::Usage, format!("{text:?} is not a valid name")).why(why))
}

fn name_in_use(ledger: &Ledger, other: &RosterEntry) -> ApiError {
    let id = other.membership.node_id().fmt_short();
    ApiError::new(Code::NameTaken, format!("member {id} of fleet {} has this name", ledger.name()))
        .hint(format!("choose another, or remove that member first: {HOMING} fleet remove {id}"))
}
