//! Decides what is about to end in a fleet, and when to say so again.
//!
//! A [`Warning`] becomes a health item, which `status`, `doctor` and the console show. [`Reminders`]
//! selects those that also go to the log and the event stream.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::{HOMING, words};
use homing_core::io::{Ending, FleetView};
use homing_types::fleet::{FleetError, Membership, short_key};
use homing_types::{Name, PublicKey, Wall};

use crate::view;

const DAY: Duration = Duration::from_secs(86_400);
/// How long before its end a member is warned, capped at a quarter of the invitation's lifetime.
const MEMBER_NOTICE: Duration = DAY.saturating_mul(14);
/// How long before members end the key holder is warned. It may be online only once a month.
const KEY_HOLDER_NOTICE: Duration = DAY.saturating_mul(45);
/// The usual extension to suggest; it must exceed [`KEY_HOLDER_NOTICE`], because extensions never shorten.
const SUGGESTED_PERIOD: &str = "60d";
/// The usage from which a ledger is reported.
const LEDGER_PERCENT_MIN: usize = 80;
/// The shortest interval between two reminders; the longest is a day.
const REMINDER_INTERVAL_MIN: Duration = Duration::from_secs(5);

pub(crate) const MEMBERSHIP_ENDED: &str = "fleet_membership_ended";
const INVITATION_EXPIRING: &str = "fleet_invitation_expiring";
const UNCONFIRMED: &str = "fleet_unconfirmed";
const MEMBERS_ENDING: &str = "fleet_members_ending";
const MEMBERS_UNCONFIRMED: &str = "fleet_members_unconfirmed";
const MEMBERS_ENDED: &str = "fleet_members_ended";
const LEDGER_FILLING: &str = "fleet_ledger_filling";
/// The health items that warnings raise.
pub(crate) const CODES: [&str; 7] = [
    MEMBERSHIP_ENDED,
    INVITATION_EXPIRING,
    UNCONFIRMED,
    MEMBERS_ENDING,
    MEMBERS_UNCONFIRMED,
    MEMBERS_ENDED,
    LEDGER_FILLING,
];

/// Something that has ended or is about to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Warning {
    pub(crate) code: &'static str,
    pub(crate) fleet: Name,
    pub(crate) invitation: Option<PublicKey>,
    pub(crate) ends: Option<Wall>,
    /// The number of members that end, in a warning for the key holder.
    pub(crate) members: Option<usize>,
    /// What happens, and the command that prevents it.
    pub(crate) text: String,
}

impl Warning {
    fn new(code: &'static str, fleet: &Name, text: &str) -> Self {
        let text = format!("{fleet}: {text}");
        Self { code, fleet: fleet.clone(), invitation: None, ends: None, members: None, text }
    }
}

/// Lists the warnings about one fleet. `can_extend` tells whether this home has a key for that.
pub(crate) fn of(now: Wall, fleet: &FleetView, can_extend: impl Fn() -> bool) -> Vec<Warning> {
    let of_ending = |ending| of_members(now, fleet.ledger.name(), ending, can_extend());
    let members = fleet.endings.iter().filter_map(of_ending);
    of_own_membership(now, fleet).into_iter().chain(members).chain(of_ledger(fleet)).collect()
}

fn of_own_membership(now: Wall, fleet: &FleetView) -> Option<Warning> {
    let (name, own) = (fleet.ledger.name(), fleet.membership.as_ref()?);
    let invitation = own.invitation().key;
    let lasting = is_lasting(fleet, own);
    let life = own.invitation().expires.since(own.notice().issued());
    let extend = match fleet.ledger.invite_limits(&own.notice().signer()) {
        Some(_) => format!("get a new token from its inviter: {HOMING} fleet join TOKEN"),
        None => extension(name, invitation, lasting, life, false) + alternative(lasting),
    };

    let (code, text) = match fleet.validity.as_ref()? {
        Ok(()) => {
            let ends = fleet.ends?;
            let at = to_the_minute(ends);
            match own_notice(now, fleet, own, ends)? {
                UNCONFIRMED => {
                    (UNCONFIRMED, format!("without a confirmation, the membership ends at {at}"))
                }
                code => (code, format!("the membership ends at {at}; to keep it, {extend}")),
            }
        }
        Err(FleetError::Uncounted | FleetError::Left) => return None,
        // Only the fleet can tell whether the token has really ended.
        Err(_) if view::is_waiting(fleet) => return None,
        // After a suspend, the renewal is a moment away.
        Err(FleetError::Expired { .. }) if fleet.ends.is_none() => return None,
        // An extension does not help a workload, whose rule never expires.
        Err(FleetError::InvitationExpired { at }) if fleet.ledger.issuer(&invitation).is_some() => {
            let at = to_the_minute(*at);
            (MEMBERSHIP_ENDED, format!("its confirmation ended at {at}, so it needs an OIDC token"))
        }
        Err(error @ FleetError::InvitationExpired { .. }) => {
            (MEMBERSHIP_ENDED, format!("{error}; to restore the membership, {extend}"))
        }
        Err(error @ FleetError::Removed { .. }) => {
            let me = own.node_id();
            let readmit = format!("on the machine with the fleet key: homing fleet readmit {me}");
            (MEMBERSHIP_ENDED, format!("{error}; to undo that, {readmit}"))
        }
        Err(error) => (MEMBERSHIP_ENDED, error.to_string()),
    };

    let warning = Warning::new(code, name, &text);
    Some(Warning { invitation: Some(invitation), ends: fleet.ends, ..warning })
}

/// Returns the health item for a valid membership that `ends`, once it is time to raise it.
fn own_notice(now: Wall, fleet: &FleetView, own: &Membership, ends: Wall) -> Option<&'static str> {
    let notice = fleet.ledger.invitation(&own.invitation().key).unwrap_or(own.notice());
    if own.is_confirmed() {
        // Only an ephemeral member's confirmation ends.
        (ends.since(now) < MEMBER_NOTICE).then_some(UNCONFIRMED)
    } else if is_lasting(fleet, own) {
        // The key holder is offline, or it would have confirmed; so nobody else can give notice.
        let patience = (ends.since(own.since) / 2).min(DAY);
        (now.since(own.since) >= patience).then_some(UNCONFIRMED)
    } else {
        let period = (ends.since(notice.issued()) / 4).min(MEMBER_NOTICE);
        (ends.since(now) < period).then_some(INVITATION_EXPIRING)
    }
}

fn is_lasting(fleet: &FleetView, own: &Membership) -> bool {
    let notice = fleet.ledger.latest_invitation(own).unwrap_or(own.notice());
    notice.invitation().is_some_and(|invitation| invitation.is_lasting())
}

fn of_members(now: Wall, fleet: &Name, ending: &Ending, can_extend: bool) -> Option<Warning> {
    let &Ending { invitation, issued, at, members, lasting } = ending;
    let life = at.since(issued);
    let notice = if is_short_stay(lasting, life) { life / 4 } else { KEY_HOLDER_NOTICE };
    if members == 0 || (at > now && at.since(now) >= notice) {
        return None;
    }

    let (id, count) = (short_key(&invitation), words::count(members, "member"));
    let (time, extend) =
        (to_the_minute(at), extension(fleet, invitation, lasting, life, can_extend));
    let (code, text) = if at <= now {
        let what = format!("{count} expired with invitation {id} at {time}");
        (MEMBERS_ENDED, format!("{what}; to keep them, {extend}{}", alternative(lasting)))
    } else if lasting {
        let what = format!("the join window of invitation {id} ends at {time}");
        let what = format!("{what}, with {count} still unconfirmed");
        (MEMBERS_UNCONFIRMED, format!("{what}; for more time, {extend}"))
    } else {
        let what = format!("{count} will expire with invitation {id} at {time}");
        (MEMBERS_ENDING, format!("{what}. To extend it, {extend}"))
    };

    let warning = Warning::new(code, fleet, &text);
    Some(Warning {
        invitation: Some(invitation),
        ends: Some(at),
        members: Some(members),
        ..warning
    })
}

/// Returns whether an invitation is for guests, and the usual notice would cover its whole `life`.
fn is_short_stay(lasting: bool, life: Duration) -> bool {
    !lasting && life <= KEY_HOLDER_NOTICE
}

fn of_ledger(fleet: &FleetView) -> Option<Warning> {
    let percent = fleet.ledger.usage().percent;
    let text = format!("{percent}% is in use");
    (percent >= LEDGER_PERCENT_MIN)
        .then(|| Warning::new(LEDGER_FILLING, fleet.ledger.name(), &text))
}

/// Says how to extend an invitation without changing its kind, so that guests stay guests.
fn extension(
    fleet: &Name,
    invitation: PublicKey,
    lasting: bool,
    life: Duration,
    is_here: bool,
) -> String {
    let program = if is_here {
        format!("run: {HOMING}")
    } else {
        "on the machine with the fleet key: homing".to_owned()
    };
    let flag = if lasting { "--window" } else { "--expires" };
    let id = short_key(&invitation);
    let period = if is_short_stay(lasting, life) {
        format!("{}d", life.as_secs().div_ceil(DAY.as_secs()).max(1))
    } else {
        SUGGESTED_PERIOD.to_owned()
    };
    format!("{program} fleet extend {id} {flag} {period} --fleet {fleet}")
}

/// Says how guests become lasting members.
fn alternative(lasting: bool) -> &'static str {
    if lasting {
        return "";
    }
    "; with --window in place of --expires, members stay until they are removed"
}

/// Formats a time such as `2026-11-21 04:00 UTC`. It is absolute, so that a warning stays the same.
fn to_the_minute(time: Wall) -> String {
    format!("{:.16} UTC", time.to_string().replace('T', " "))
}

/// The warnings that have been announced, and when each is due again.
#[derive(Default)]
pub(crate) struct Reminders(BTreeMap<(&'static str, Name, Option<PublicKey>), (Warning, Wall)>);

/// What to announce.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Announcements {
    pub(crate) raised: Vec<Warning>,
    pub(crate) cleared: Vec<Warning>,
}

impl Reminders {
    /// Takes the `current` warnings. One is announced when it appears or changes, then daily, and
    /// on its last day whenever the remaining time has halved.
    pub(crate) fn update(&mut self, now: Wall, current: Vec<Warning>) -> Announcements {
        let (mut before, mut raised) = (std::mem::take(&mut self.0), Vec::new());
        for warning in current {
            let key = (warning.code, warning.fleet.clone(), warning.invitation);
            let pending = before.remove(&key).filter(|(old, due)| *old == warning && now < *due);
            let entry = pending.unwrap_or_else(|| {
                let left = warning.ends.filter(|ends| *ends > now).map(|ends| ends.since(now));
                let interval =
                    left.map_or(DAY, |left| (left / 2).clamp(REMINDER_INTERVAL_MIN, DAY));
                raised.push(warning.clone());
                (warning, now.after(interval))
            });
            self.0.insert(key, entry);
        }
        Announcements { raised, cleared: before.into_values().map(|(old, _)| old).collect() }
    }
}

#[cfg(test)]
mod tests {
    use homing_types::IdentityKey;

    use super::*;

    fn day(number: u32) -> Wall {
        Wall(0).after(DAY * number)
    }

    fn warning_on(today: u32, lasting: bool) -> Option<Warning> {
        let invitation = IdentityKey::from_seed([1; 32]).public();
        let ending = Ending { invitation, issued: day(0), at: day(100), members: 20, lasting };
        of_members(day(today), &"research".parse().unwrap(), &ending, true)
    }

    #[test]
    fn a_key_holder_that_is_online_once_a_month_is_warned_in_time() {
        let code = |today, lasting| warning_on(today, lasting).map(|warning| warning.code);
        assert_eq!(code(50, false), None);
        assert_eq!(code(100 - 32, false), Some(MEMBERS_ENDING));
        assert_eq!(code(100 - 32, true), Some(MEMBERS_UNCONFIRMED));
        assert_eq!(code(100, true), Some(MEMBERS_ENDED));
        let text = warning_on(99, false).unwrap().text;
        assert!(text.starts_with("research: 20 members will expire with invitation "), "{text}");
        assert!(text.contains(" at 1970-04-11 00:00 UTC. To extend it, run: "), "{text}");
        assert!(text.ends_with(" --expires 60d --fleet research"), "{text}");
    }

    #[test]
    fn an_invitation_for_a_week_warns_near_its_end_and_suggests_another_week() {
        let invitation = IdentityKey::from_seed([1; 32]).public();
        let ending = Ending { invitation, issued: day(0), at: day(7), members: 1, lasting: false };
        let on = |today| of_members(day(today), &"research".parse().unwrap(), &ending, true);
        assert_eq!((on(0), on(5)), (None, None));
        assert!(on(6).unwrap().text.contains(" --expires 7d "));
    }

    #[test]
    fn a_warning_is_repeated_daily_and_more_often_near_its_end_until_it_clears() {
        let (mut reminders, warning) = (Reminders::default(), warning_on(90, false).unwrap());
        let mut is_raised = |now| !reminders.update(now, vec![warning.clone()]).raised.is_empty();
        let noon = |number| day(number).after(DAY / 2);
        let times = [day(90), noon(90), day(91), day(99), noon(99)];
        assert_eq!(times.map(&mut is_raised), [true, false, true, true, true]);
        let cleared = Announcements { raised: Vec::new(), cleared: vec![warning] };
        assert_eq!(reminders.update(noon(99), Vec::new()), cleared);
        assert_eq!(reminders.update(noon(99), Vec::new()), Announcements::default());
    }
}
