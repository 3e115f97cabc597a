//! Words for durations, sizes, counts and states, shared by the command line, the console and
//! errors. They are for people and may change; programs read the JSON fields.

use std::fmt::Display;
use std::time::Duration;

use homing_types::Service;

use crate::network::Lanes;
use crate::peers::{Path, PathKind, Presence};
use crate::stamp::Stamp;
use crate::trust::{GrantEffect, TrustFacts, TrustState};

/// Rounds a duration to one unit, such as `4m`. Ninety minutes stay `90m`, because both `1h` and
/// `2h` would mislead.
#[must_use]
pub fn duration(duration: Duration) -> String {
    let rounded = |unit: u64| duration.as_secs().saturating_add(unit / 2) / unit;
    for (unit, symbol, per_next) in [(1, 's', 60), (60, 'm', 60), (3_600, 'h', 24)] {
        let number = rounded(unit);
        if number != per_next && number < 2 * per_next {
            return format!("{number}{symbol}");
        }
    }
    format!("{}d", rounded(86_400))
}

/// Formats a measured duration, such as `1.8 s`.
#[must_use]
pub fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

/// Formats milliseconds with three digits, such as `0.42 ms` or `238 ms`.
#[must_use]
pub fn millis(ms: f64) -> String {
    let decimals = usize::from(ms < 10.0) + usize::from(ms < 100.0);
    format!("{ms:.decimals$} ms")
}

/// Formats the time since `stamp`, such as `12s`.
#[must_use]
pub fn age(stamp: Stamp) -> String {
    duration(Stamp::now().0.since(stamp.0))
}

/// Formats a past time, such as `now` or `12s ago`.
#[must_use]
pub fn ago(stamp: Stamp) -> String {
    match Stamp::now().0.since(stamp.0).as_secs() {
        0..3 => "now".to_owned(),
        _ => format!("{} ago", age(stamp)),
    }
}

/// Formats the time until an expiry, such as `21d left` or `expired`.
#[must_use]
pub fn left(stamp: Stamp) -> String {
    match stamp.0.since(Stamp::now().0) {
        Duration::ZERO => "expired".to_owned(),
        rest => format!("{} left", duration(rest)),
    }
}

/// Formats a past or future time, such as `12s ago` or `in 7d`.
#[must_use]
pub fn relative(stamp: Stamp) -> String {
    let ahead = stamp.0.since(Stamp::now().0);
    if ahead.as_secs() == 0 { ago(stamp) } else { format!("in {}", duration(ahead)) }
}

/// Formats a size, such as `512 B` or `4.1 MB`.
#[must_use]
pub fn bytes(size: u64) -> String {
    let (mut value, mut unit) = (size as f64, "B");
    for larger in ["kB", "MB", "GB", "TB"] {
        if value >= 999.95 {
            (value, unit) = (value / 1_000.0, larger);
        }
    }
    format!("{value:.*} {unit}", usize::from(size >= 1_000))
}

/// Formats an unsigned integer with thousands separators.
#[must_use]
pub fn number(value: impl Display) -> String {
    let mut text = value.to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// Counts a regular noun, such as `1 relay` or `2 entries`.
#[must_use]
pub fn count(value: impl Display, noun: &str) -> String {
    let stem = noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u']));
    let plural = stem.map_or_else(|| format!("{noun}s"), |stem| format!("{stem}ies"));
    count_as(value, noun, &plural)
}

/// Counts with the given singular and plural.
#[must_use]
pub fn count_as(value: impl Display, one: &str, many: &str) -> String {
    let number = number(value);
    format!("{number} {}", if number == "1" { one } else { many })
}

/// Keeps the first `max` items, and counts the rest in a further one, such as `and 3 more`.
#[must_use]
pub fn abridged(mut items: impl ExactSizeIterator<Item = String>, max: usize) -> Vec<String> {
    let mut shown: Vec<_> = items.by_ref().take(max).collect();
    shown.extend((items.len() > 0).then(|| format!("and {} more", number(items.len()))));
    shown
}

/// Names a peer's presence.
#[must_use]
pub fn presence(presence: Presence) -> &'static str {
    match presence {
        Presence::Direct => "direct",
        Presence::Relayed => "relayed",
        Presence::Connecting => "connecting",
        Presence::Idle => "idle",
        Presence::Offline => "offline",
        Presence::Unlinked => "no link",
    }
}

/// Formats a path, such as `direct 203.0.113.7:41641` or `relay eu-1.example:443`.
#[must_use]
pub fn path(path: &Path) -> String {
    match (path.kind, &path.remote) {
        (PathKind::Direct, Some(at)) if path.is_predicted() => {
            format!("direct {at} (port prediction)")
        }
        (PathKind::Direct, Some(at)) => format!("direct {at}"),
        (PathKind::Relay, Some(relay)) => format!("relay {relay}"),
        (kind, _) => presence(kind.into()).to_owned(),
    }
}

/// Describes the lanes with a peer, such as `2 TCP lanes open`.
#[must_use]
pub fn lanes(lanes: &Lanes) -> String {
    let open = format!("{} open", count(lanes.open, "TCP lane"));
    match (lanes.open, &lanes.fault_text) {
        (0, None) => "none".to_owned(),
        (0, Some(fault)) => fault.clone(),
        (_, None) => open,
        (_, Some(fault)) => format!("{open}; {fault}"),
    }
}

/// Formats the path to a peer or, if there is none, the peer's presence.
#[must_use]
pub fn path_or(to_peer: &Path, known: Option<Presence>) -> String {
    match (to_peer.kind, known) {
        (PathKind::Offline, Some(known)) => presence(known).to_owned(),
        _ => path(to_peer),
    }
}

/// Names a state of trust.
#[must_use]
pub fn trust_state(state: TrustState) -> &'static str {
    match state {
        TrustState::None => "none",
        TrustState::Requested => "requested",
        TrustState::Pending => "pending",
        TrustState::Mutual => "mutual",
        TrustState::Expired => "expired",
        TrustState::RejectedByUs => "rejected by us",
        TrustState::RejectedByPeer => "rejected by peer",
        TrustState::RevokedByUs => "revoked by us",
        TrustState::RevokedByPeer => "revoked by peer",
    }
}

/// Summarises trust, such as `mutual (mcp), 21d left`.
#[must_use]
pub fn trust(facts: &TrustFacts) -> String {
    if facts.is_by_fleet() {
        return "fleet policy".to_owned();
    }
    let mut text = trust_state(facts.state).to_owned();
    if let Some(granted @ [_, ..]) = facts.allowed.as_deref() {
        text += &format!(" ({})", scope(Some(granted)));
    } else if facts.state == TrustState::Mutual && facts.allowed.is_some() {
        // Without a list, the word would stand for all services.
        text += " (no services granted)";
    }
    if let (TrustState::Mutual, Some(end)) = (facts.state, facts.expires) {
        text += &format!(", {}", left(end));
    }
    text
}

/// Warns of a peer that claims the name which `holder` has in a fleet.
#[must_use]
pub fn name_claimed(
    name: &homing_types::Name,
    fleet: &homing_types::Name,
    holder: homing_types::NodeId,
) -> String {
    let holder = holder.fmt_short();
    format!("it is not the member {name} of fleet {fleet} ({holder}); it only claims the same name")
}

/// Says how a request or grant relates to a fleet's policy.
#[must_use]
pub fn grant_effect(effect: GrantEffect) -> &'static str {
    match effect {
        GrantEffect::WithinPolicy => "within the policy",
        GrantEffect::BeyondPolicy => "beyond the policy",
        GrantEffect::Reset => "reset to the policy",
    }
}

/// Formats a scope, such as `mcp, ssh` or `all`.
#[must_use]
pub fn scope(services: Option<&[Service]>) -> String {
    let Some(services) = services else { return "all".to_owned() };
    if services.is_empty() {
        return "nothing".to_owned();
    }
    // A grant from an earlier version may name a service that is literally called `all`.
    let names = services.iter().map(Service::as_str);
    names.map(|name| if name == "all" { "\"all\"" } else { name }).collect::<Vec<_>>().join(", ")
}

/// Names this agent's state in a fleet, given as in [`crate::fleets::Fleet::state`].
#[must_use]
pub fn membership(state: &str) -> &str {
    if state == "not_member" { "not a member" } else { state }
}

/// Returns the version in what a peer reports as its software, such as `homing 0.2.0`.
#[must_use]
pub fn version(software: &str) -> &str {
    // What follows a plus sign lists features for other programs.
    let software = software.split_once('+').map_or(software, |(version, _)| version);
    software.trim_start_matches("homing ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_unit_and_are_never_far_off() {
        let cases = [
            (0, "0s"),
            (59, "59s"),
            (60, "1m"),
            (90, "90s"),
            (3_599, "1h"),
            (3_600, "1h"),
            (5_400, "90m"),
            (86_390, "1d"),
            (36 * 3_600, "36h"),
            (604_790, "7d"),
            (21 * 86_400 + 5, "21d"),
        ];
        for (seconds, text) in cases {
            assert_eq!(duration(Duration::from_secs(seconds)), text);
        }
        assert!(duration(Duration::MAX).ends_with('d'));
    }

    #[test]
    fn a_long_list_counts_what_it_leaves_out() {
        let first_two = |length: u16| abridged((0..length).map(|n| n.to_string()), 2).join(", ");
        assert_eq!(
            [0, 2, 3, 1_002].map(first_two),
            ["", "0, 1", "0, 1, and 1 more", "0, 1, and 1,000 more"]
        );
    }

    #[test]
    fn numbers_are_readable_at_every_size() {
        assert_eq!([999, 10_000, 1_000_007].map(number), ["999", "10,000", "1,000,007"]);
        assert_eq!([0, 999, 1_500, 92_000].map(bytes), ["0 B", "999 B", "1.5 kB", "92.0 kB"]);
        assert_eq!([999_999, 4_120_000, 10 << 30].map(bytes), ["1.0 MB", "4.1 MB", "10.7 GB"]);
        assert_eq!([0.421, 12.34, 238.2].map(millis), ["0.42 ms", "12.3 ms", "238 ms"]);
        let counts = [count(1, "entry"), count(2, "entry"), count(1_000, "relay")];
        assert_eq!(counts, ["1 entry", "2 entries", "1,000 relays"]);
    }

    #[test]
    fn trust_names_services_only_where_there_are_some() {
        let facts =
            |state, allowed| TrustFacts { state, allowed, allowed_by_peer: None, expires: None };
        assert_eq!(trust(&facts(TrustState::None, Some(Vec::new()))), "none");
        assert_eq!(trust(&facts(TrustState::Mutual, None)), "mutual");
        let mcp = Some(vec!["mcp".parse().unwrap()]);
        assert_eq!(trust(&facts(TrustState::Mutual, mcp)), "mutual (mcp)");
    }

    #[test]
    fn only_a_trusted_peer_that_nobody_reaches_is_offline() {
        let word = |kind, online, trust| {
            let path = Path::new(kind, None);
            path_or(&path, Some(Presence::of(Some(&path), online, trust)))
        };
        assert_eq!(word(PathKind::Relay, false, TrustState::None), "relayed");
        assert_eq!(word(PathKind::Offline, true, TrustState::Mutual), "idle");
        assert_eq!(word(PathKind::Offline, false, TrustState::Mutual), "offline");
        assert_eq!(word(PathKind::Offline, false, TrustState::Pending), "no link");
    }
}
