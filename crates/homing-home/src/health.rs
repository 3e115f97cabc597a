//! Health conditions, as shown by `status`, `doctor` and the API.
//!
//! [`ITEMS`] declares them. A condition appears after `time_to_visible`, which hides brief
//! glitches, and is suppressed while its likely cause (`depends_on`) is visible.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::agent::{HealthItem, Severity};
use homing_api::{HOMING, Stamp};
use homing_core::Agent;
use homing_core::io::{Event, MessageEvent};
use homing_core::view::DhtView;
use homing_os::clock;
use homing_os::disk::Disk;
use homing_types::{Mono, Now, Wall};
use parking_lot::Mutex;

/// The definition of a health condition.
#[derive(Clone, Copy, Debug)]
pub struct Item {
    /// The stable identifier.
    pub code: &'static str,
    /// How serious the condition is.
    pub severity: Severity,
    /// A one-line summary.
    pub title: &'static str,
    /// The suggested next step.
    pub advice: &'static str,
    /// The condition that suppresses this one.
    pub depends_on: Option<&'static str>,
    /// How long the condition must last before it is shown.
    pub time_to_visible: Duration,
}

/// Declares the conditions. In the advice, `HOMING` starts a command for this agent.
macro_rules! items {
    ($($code:literal $severity:ident after $seconds:literal, $depends:expr, $title:literal,
       $advice:literal $(HOMING $command:literal)*;)*) => {
        /// Every condition, worst first.
        pub const ITEMS: &[Item] = &[$(Item {
            code: $code, severity: Severity::$severity, title: $title,
            advice: concat!($advice $(, "homing", $command)*),
            depends_on: $depends, time_to_visible: Duration::from_secs($seconds),
        }),*];

        /// Returns the advice for a condition, with the commands that its reader can run.
        pub fn advice(code: &str) -> String {
            let parts: &[&str] = match code { $($code => &[$advice $(, $command)*],)* _ => &[] };
            parts.join(&HOMING.to_string())
        }
    };
}

items! {
    "store_failed" Error after 0, None,
        "the database cannot be written",
        "connections keep working, and saving resumes automatically";
    "disk_full" Error after 0, Some("store_failed"),
        "the disk is full", "free some disk space; no restart is needed";
    "descriptors_exhausted" Error after 0, None,
        "the daemon has run out of file descriptors",
        "close idle connections, or raise the hard limit (ulimit -Hn, LimitNOFILE=) and start the daemon again";
    "database_damaged" Error after 0, None,
        "a database file is damaged",
        "run " HOMING " down, restore the file from a backup or move it aside, then: " HOMING " up";
    "key_retired" Error after 0, None,
        "this agent's address has been retired", "that cannot be undone, so stop this daemon: " HOMING " down";
    "key_replaced" Error after 0, None,
        "this agent's key has been replaced",
        "to run the agent here: " HOMING " key issue --root FILE --renew, then: " HOMING " restart";
    "key_epoch_missed" Error after 0, None,
        "this key shares its derived secrets with a stolen one", "then: " HOMING " restart";
    "identity_in_use" Error after 0, None,
        "a newer instance of this identity runs elsewhere",
        "run `homing down` on the instance you do not need; this one resumes if the other stops; \
         if the other is a thief's, see: " HOMING " key issue --help";
    "clock_skew" Error after 0, None,
        "this machine's clock or a peer's clock is wrong", "enable NTP: timedatectl set-ntp true";
    "attestation_damaged" Error after 0, None,
        "attestation.json is damaged, so every service is closed",
        "repair or remove the file, then: " HOMING " restart";
    "attestation_failed" Warning after 0, None,
        "this agent's evidence cannot be renewed",
        "see why with " HOMING " attest, or stop with " HOMING " attest --off";
    "attestation_rejected_by_peer" Warning after 0, None,
        "a peer rejects this agent's attestation evidence and denies it access",
        "see what this machine can present: " HOMING " attest --dry-run";
    "attestation_rejected_peer" Warning after 0, None,
        "a peer failed attestation and is denied access", "see what is required: " HOMING " attest status";
    "stopping" Warning after 0, None,
        "this agent is stopping, and is waiting for running requests",
        "to stop at once: " HOMING " down --grace 0";
    "draining" Warning after 0, Some("stopping"),
        "this agent is draining, so its services take no new streams",
        "to serve again: " HOMING " drain --cancel";
    "key_not_in_use" Warning after 0, None,
        "the key file has a later key than the running daemon", "use it: " HOMING " restart";
    "key_unconfirmed" Warning after 0, None,
        "trust from an earlier key is waiting to be reinstated", "review it: " HOMING " key confirm";
    "version_mismatch" Warning after 0, None,
        "a peer or relay is refused, because it speaks another version of the protocol",
        "run the same release of Homing on all hosts";
    "relay_unreachable" Warning after 3, None,
        "no relay is reachable", "check the connection: " HOMING " netcheck";
    "relay_degraded" Info after 10, Some("relay_unreachable"),
        "one of the relays is unreachable", "check the connection: " HOMING " netcheck";
    "relay_dns_failed" Warning after 0, None,
        "DNS does not resolve a relay's name",
        "check the name in the relay's URL, and this machine's name servers in /etc/resolv.conf";
    "relay_dns_slow" Info after 0, None,
        "DNS is slow to resolve a relay's name",
        "remove or repair the name servers in /etc/resolv.conf that do not answer";
    "ipv6_broken" Info after 0, None,
        "IPv6 does not reach a relay, so IPv4 is used",
        "check this machine's IPv6 route and firewall; if other networks see it too, the relay's AAAA record";
    "mtu_black_hole" Warning after 0, None,
        "full packets to or from a relay are lost, so small ones are used",
        "lower the MTU of this machine's interface, container or VPN to 1280, or let ICMP through";
    "relay_overloaded" Warning after 0, None,
        "this relay is short of processor time and refuses some new connections",
        "give it more CPU, or add a relay on a machine with the fleet key: homing fleet relay add URL";
    "relay_other_version" Warning after 0, None,
        "this relay denies agents that speak another version of the protocol",
        "run the same release of Homing on all hosts";
    "relay_other_url" Info after 0, None,
        "this relay denies agents that dial it by another URL",
        "give it their URL with --public-url, or give them its own; for a fleet, on the machine with \
         the fleet key: homing fleet relay add URL";
    "relay_discovery_off" Info after 0, None,
        "this relay cannot tell agents their addresses, so those behind a NAT stay relayed",
        "give it the proxy's certificate with --cert and --key, and forward its UDP ports (default: 7842, 7843)";
    "mtu_too_small" Warning after 0, None,
        "the network's MTU is too small for direct connections",
        "raise the MTU of the interface or VPN to 1280; until then, traffic uses the relay";
    "udp_blocked" Warning after 5, Some("mtu_too_small"),
        "UDP is blocked between this agent and its relay, or the relay ignores it",
        "for direct connections, allow outbound UDP and open the relay's UDP ports (default: 7842, 7843)";
    "relay_udp_silent" Info after 5, None,
        "UDP reaches a peer but not the relay, so peers behind a NAT may stay relayed",
        "open the relay's UDP ports (default: 7842, 7843) in its firewall and in this network's";
    "pointer_unpublished" Warning after 10, Some("relay_unreachable"),
        "the lookup server does not have this agent's location",
        "its code does not work, and peers may not find it after a restart; check the setting public.lookup";
    "no_relay" Info after 0, None,
        "no relay is configured",
        "peers may be unreachable across NATs; run `homing relay serve` on a public host and pass its URL to --relay, \
         or try Homing out with --relay public";
    "fleet_membership_ended" Warning after 0, None,
        "this agent is not a member of its fleet",
        "unless it was removed, a new token works too: " HOMING " fleet join TOKEN; \
         or forget the fleet: " HOMING " fleet leave";
    "fleet_invitation_expiring" Warning after 0, None,
        "the invitation that renews this agent's fleet membership expires soon",
        "a new token also helps: " HOMING " fleet join TOKEN";
    "fleet_unconfirmed" Warning after 0, None,
        "this agent's fleet membership is waiting for a confirmation",
        "before then, on a member or relay that has the fleet key or a delegate key: homing up";
    "fleet_members_ending" Warning after 0, None,
        "fleet members will expire with their invitation",
        "see the members: " HOMING " fleet members";
    "fleet_members_unconfirmed" Warning after 10, None,
        "unconfirmed fleet members will expire when their join window ends",
        "run a member or relay whose key may confirm their tags: "
        HOMING " fleet members";
    "fleet_members_ended" Warning after 0, None,
        "fleet members have expired with their invitation",
        "if they should stay out: " HOMING " fleet revoke INVITATION";
    "fleet_ledger_filling" Warning after 0, None,
        "a fleet's ledger is nearly full",
        "on the machine with the fleet key: homing fleet compact; if that frees too little, add --forget-before 365d";
    "fleet_admission_pending" Warning after 10, None,
        "this agent is waiting to be admitted to a fleet",
        "start the agent that counts the invitation's uses";
    "fleet_application_pending" Warning after 0, None,
        "this agent is outside its fleet, and is applying with its join code",
        "it keeps trying; it needs a relay, a running signer and a current token in \
         HOMING_OIDC_TOKEN_FILE";
    "fleet_name_taken" Warning after 0, None,
        "this agent's name belongs to another fleet member",
        "a standby with that member's invitation or tags gets it when that member stops; otherwise \
         rename this agent: " HOMING " restart --hostname NAME; or, on the machine with the \
         fleet key, hand the name over: homing fleet rename NODE_ID NAME";
    "hostname_unused" Info after 0, None,
        "this agent has another name in its fleet",
        "to change that, on the machine with the fleet key: homing fleet rename AGENT NAME";
    "hostname_pending" Info after 0, None,
        "this agent does not have its new name in its fleet yet",
        "it asks again when it next connects to the fleet";
    "fleet_policy_conflict" Warning after 0, None,
        "two fleet policies conflict, and one of them is not in force",
        "see it: " HOMING " fleet policy show --overridden; then sign what should apply: " HOMING " fleet policy edit";
    "fleet_list_incomplete" Warning after 0, None,
        "the fleet's relay is new or restored, and may not know the members that are off",
        "start them; if none is missing, on the machine with the fleet key: homing fleet relay complete";
    "fleet_unreachable" Warning after 30, Some("relay_unreachable"),
        "no member or relay of the fleet is connected",
        "they may be stopped or behind a firewall; to connect with any member's ticket: " HOMING " up --peer TICKET";
    "fleet_confirmation_failed" Warning after 5, None,
        "this agent cannot confirm new members of its fleet",
        "check that the fleet's key directory is readable and writable: " HOMING " fleet show";
    "limit_near" Warning after 0, None,
        "this node has reached 80 % of a limit",
        "share a busy member's work among several; to relieve a relay, start another and run on the machine \
            with the fleet key: homing fleet relay add URL";
    "dht_slow" Warning after 30, None,
        "the DHT is converging slowly around this node",
        "check for churn or packet loss: " HOMING " dht stats";
    "dht_alone" Info after 60, None,
        "no other node of the DHT answers",
        "join through any running agent: " HOMING " up --peer TICKET; on that agent, `homing info \
            --ticket` prints the ticket";
    "store_damaged" Warning after 0, None,
        "parts of the database could not be read",
        "the agent started without them; peers restore trust automatically";
    "file_waiting" Warning after 0, None,
        "an incoming file cannot be saved", "the download resumes automatically once this is fixed";
    "file_offered" Info after 0, None,
        "a large incoming file is waiting to be accepted", "download it: " HOMING " recv";
    "message_failed" Info after 0, None,
        "a message failed in the last hour", "send it again if it is still needed";
    "content_damaged" Warning after 0, None,
        "stored content is corrupt and no longer served",
        "check the disk, then repair it (" HOMING " fetch CID) or remove it (" HOMING " content rm CID)";
    "equivocation" Warning after 0, None,
        "an identity signed two different records with the same sequence",
        "two machines may be using the same key: see " HOMING " events";
    "setting_ignored" Warning after 0, None,
        "a setting has no effect", "check it: " HOMING " config validate";
    "services_not_exposed" Warning after 0, None,
        "services could not be exposed or saved",
        "see " HOMING " expose list; after repairing a file: " HOMING " restart";
    "forward_failed" Warning after 0, None,
        "a saved forward is not listening", "see " HOMING " forward list";
    "service_down" Warning after 0, None,
        "a service is down",
        "it returns by itself once it is fixed";
    "header_file_unusable" Warning after 0, None,
        "a service cannot use its header file, so its requests fail",
        "repair the file; no restart is needed";
    "services_missing" Warning after 0, None,
        "this agent no longer offers everything that it did on its previous host",
        "repeat their earlier options; --expose and --card restore them at every start";
    "restrictions_lost" Error after 0, None,
        "this home lacks restrictions that the agent had before a move or a restore",
        "set each again; those in a fleet's policy or in the start command move with the agent";
    "gateway_off" Warning after 0, None,
        "the local gateway is not running",
        "choose a free port: " HOMING " config set gateway.listen 127.0.0.1:0, then: " HOMING " restart";
    "reference_expired" Warning after 0, None,
        "a reference has expired", "its owner must renew it: homing ref renew NAME";
    "reference_expiring" Warning after 0, None,
        "remote copies of a reference are past half of their lifetime",
        "its owner must be online to renew them: see " HOMING " ref list";
    "reference_alone" Warning after 60, None,
        "no other node has a copy of one of this agent's references",
        "add a keeper (" HOMING " publish NAME VALUE --keepers PEER) or join a network (" HOMING " up --peer TICKET)";
    "reference_uncopied" Warning after 30, None,
        "a keeper lacks the latest version of one of this agent's references",
        "the agent keeps trying; see who has it: " HOMING " ref list";
    "reference_unkept" Warning after 60, None,
        "references had no keeper while this agent was offline",
        "add one: " HOMING " publish NAME VALUE --keepers PEER";
    "references_incomplete" Warning after 0, None,
        "this agent may have references that it has not got back",
        "start its relay and its keepers: " HOMING " fleet members";
    "keeper_full" Warning after 0, None,
        "a keeper has refused a version, because it is full",
        "withdraw a reference on its owner; or on the keeper, raise content.max_bytes or give one up: "
        HOMING " ref keep AGENT/NAME --stop";
    "audit_delayed" Warning after 0, None,
        "the audit log cannot be written at the moment",
        "free disk space or make the home writable; keep the daemon running so it can catch up";
    "calls_not_recorded" Warning after 0, None,
        "the call log cannot be written",
        "free disk space or make the home writable; calls are served, and no restart is needed";
    "issuer_unreachable" Warning after 0, None,
        "the keys of an OIDC issuer cannot be fetched",
        "check the network, or trust the issuer again with --jwks or --ca: " HOMING " fleet trust-issuer --help";
    "issuer_keys_outdated" Warning after 0, None,
        "the keys in an OIDC rule do not verify its issuer's tokens",
        "on the machine with the fleet key, sign the rule again without --jwks, or \
         with the current keys";
    "audit_witness_failed" Warning after 0, None,
        "an external witness is not cosigning the audit log",
        "check audit.witnesses in: " HOMING " config list";
    "audit_witness_behind" Warning after 10, None,
        "a member has not cosigned the latest entries of the audit log",
        "it is asked again automatically; check audit.witnesses in: " HOMING " config list";
    "audit_keeper_behind" Warning after 10, None,
        "a log keeper lacks entries of the audit log",
        "the upload is retried automatically; check audit.keepers in: " HOMING " config list";
    "audit_copies_full" Warning after 0, None,
        "this log keeper is refusing entries of other agents' audit logs",
        "raise audit.keep_bytes_per_agent or audit.keep_bytes_max, or lower audit.keep_days";
    "audit_failed" Warning after 0, None,
        "the audit log is not recording every event",
        "run " HOMING " audit verify; free space or raise audit.bytes_max, then: " HOMING " restart";
    "audit_fork" Warning after 0, None,
        "an audit log has two conflicting histories",
        "both checkpoints are kept as evidence; the log was rewritten, or two copies of its home are running";
    "audit_rolled_back" Error after 0, None,
        "witnesses have seen a longer version of this audit log",
        "the home may be from an old backup: restore the latest audit directory, or move it aside to start a new log";
    "registry_storage" Warning after 0, None,
        "the registry cannot write to its database",
        "check the disk or the database server; registrations resume automatically";
    "metrics_off" Warning after 0, None,
        "the metrics endpoint is not listening",
        "free the port, or change metrics.listen and restart the daemon";
    "otlp_failed" Warning after 5, None,
        "spans cannot be sent to the OTLP receiver",
        "start the receiver, or correct otlp.endpoint or otlp.headers, then: " HOMING " restart";
    "console_off" Warning after 0, None,
        "the web console is not listening at its configured address",
        "free the port or change console.listen, then: " HOMING " restart";
    "dns_off" Warning after 0, None,
        "the DNS server for agent names is not running",
        "choose a free port: " HOMING " config set dns.listen 127.0.0.1:5355, then: " HOMING " restart";
    "tun_off" Error after 0, None,
        "the TUN interface was removed", "create it again: " HOMING " restart";
    "anchor_off" Warning after 0, None,
        "the audit log is not anchored",
        "disk and file errors are retried automatically; after changing a setting: " HOMING " restart";
    "anchor_backlog" Warning after 10, Some("anchor_off"),
        "updates of references are not reaching the chain",
        "see why, and send them: " HOMING " audit anchor now";
    "anchor_gap" Warning after 0, None,
        "versions from an earlier host are missing from the chain or from the history",
        "see the logs that are kept: " HOMING " audit history";
    "anchor_late" Warning after 300, Some("anchor_backlog"),
        "anchoring of the audit log is overdue",
        "see " HOMING " audit anchor status; check audit.anchor.url, the account's balance and the fee ceiling";
    "name_moved" Warning after 0, None,
        "a remembered name is now claimed by a different agent",
        "it still refers to the original agent; to change that: " HOMING " name alias NAME NODE_ID";
    "key_permissions" Error after 0, None,
        "other users can access the key",
        "run chmod 600 on the key file, and treat the key as compromised";
    "key_world_readable" Warning after 0, None,
        "all local users can read the key", "anyone who reads it can impersonate this agent";
    "services_changed" Info after 0, None,
        "this start removed or changed services", "see " HOMING " expose list";
    "key_group_readable" Info after 0, None,
        "members of the key file's group can read the key", "anyone who reads it can impersonate this agent";
    "key_missing" Error after 0, None,
        "the key file is missing",
        "restore identity.json from your backup before this daemon stops";
    "key_not_backed_up" Info after 0, None,
        "a key has no confirmed backup",
        "copy it to a safe place: " HOMING " key backup ~/keys.json; if you have a copy: " HOMING " key backup --done";
}

/// After this time, both of two conflicting records have expired.
const EQUIVOCATION_SHOWN: Duration = homing_types::limits::RECORD_LIFETIME_MAX;
/// How long a failed message is reported.
const FAILURE_SHOWN: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug)]
struct ActiveItem {
    since: Wall,
    /// The same moment on a clock that cannot be set.
    raised: Mono,
    text: String,
    /// When the condition expires unless it is raised again.
    until: Mono,
}

/// The set of active health conditions.
#[derive(Debug, Default)]
pub struct Health {
    active: Mutex<BTreeMap<&'static str, ActiveItem>>,
}

impl Health {
    /// Activates a condition or updates its text.
    ///
    /// # Panics
    /// If `code` is not declared in [`ITEMS`].
    pub fn raise(&self, code: &'static str, text: impl Into<String>) {
        assert!(ITEMS.iter().any(|item| item.code == code), "{code} is not declared");
        self.raise_until(code, text.into(), Mono::MAX);
    }

    /// Activates a condition that expires automatically.
    pub fn raise_until(&self, code: &'static str, text: String, until: Mono) {
        let mut table = self.table();
        let (since, raised) = (clock::wall(), clock::since_boot());
        let fresh = || ActiveItem { since, raised, text: String::new(), until };
        let active = table.entry(code).or_insert_with(fresh);
        (active.text, active.until) = (text, until);
    }

    /// Deactivates a condition.
    pub fn clear(&self, code: &'static str) {
        self.table().remove(code);
    }

    /// Raises the condition if `holds` is true and clears it otherwise.
    pub fn set(&self, code: &'static str, holds: bool, text: impl FnOnce() -> String) {
        if holds { self.raise(code, text()) } else { self.clear(code) }
    }

    /// Raises the condition with a list of its `causes`, or clears it if there are none.
    pub fn set_all(&self, code: &'static str, causes: impl Iterator<Item = String>) {
        let causes: Vec<_> = causes.collect();
        self.set(code, !causes.is_empty(), || causes.join("; "));
    }

    /// Returns the visible conditions, worst first.
    #[must_use]
    pub fn visible(&self) -> Vec<HealthItem> {
        let (mut table, now) = (self.table(), clock::since_boot());
        table.retain(|_, active| active.until > now);
        let shows = |item: &&Item| {
            table.get(item.code).is_some_and(|a| now.since(a.raised) >= item.time_to_visible)
        };
        let explained = |item: &Item| {
            item.depends_on.is_some_and(|code| {
                ITEMS.iter().find(|other| other.code == code).is_some_and(|other| shows(&other))
            })
        };
        let visible = ITEMS.iter().filter(|item| shows(item) && !explained(item));
        visible.map(|item| describe(item, &table[item.code])).collect()
    }

    /// Returns whether a condition is active, even if it is hidden.
    #[must_use]
    pub fn holds(&self, code: &str) -> bool {
        self.table().contains_key(code)
    }

    /// Returns the details of an active condition.
    pub fn text_of(&self, code: &str) -> Option<String> {
        let table = self.table();
        let active = table.get(code).filter(|active| active.until > clock::since_boot());
        active.map(|active| active.text.clone())
    }

    /// Reports a full disk even if no write has failed yet.
    pub fn check_disk(&self, home: &std::path::Path) {
        let full = Disk::of(home).is_some_and(Disk::is_full);
        self.set("disk_full", full, || format!("no space is left for {}", home.display()));
    }

    /// Updates the conditions that follow from the agent's state, or end with it.
    pub fn review(&self, agent: &Agent, now: Now) {
        let mismatches = agent.version_mismatches(now).into_iter().map(|(peer, who)| {
            let name = agent.peer(now, peer).record.and_then(|record| record.name.clone());
            who.advice(&name.map_or_else(|| peer.fmt_short(), |name| name.to_string()))
        });
        self.set_all("version_mismatch", mismatches);

        if self.holds("clock_skew") && !agent.has_clock_skew(now) {
            self.clear("clock_skew");
        }
        if self.holds("name_moved") && !agent.has_contested_name(now) {
            self.clear("name_moved");
        }
    }

    /// Sets or clears the conditions of the DHT.
    pub fn on_dht(&self, view: &DhtView) {
        let c = &view.convergence;
        self.set("dht_slow", view.joined && c.is_slow(), || {
            let rounds = c.ongoing_rounds.or(c.last_rounds).unwrap_or_default();
            format!("{rounds:.1} exchange rounds; expected at most {:.1}", c.bound_rounds)
        });
    }

    /// Sets or clears the conditions that one of the agent's events concerns.
    pub fn on_notice(&self, event: &Event) {
        match event {
            Event::Published { .. } => self.set("identity_in_use", false, String::new),
            Event::Superseded { by } => {
                self.raise("identity_in_use", format!("the newer instance is {by}"));
            }
            Event::ClockSkew { offset_ms, .. } => self.raise("clock_skew", skew_text(*offset_ms)),
            Event::Message(MessageEvent::Failed { to, id, why, .. }) if *why != "cancelled" => {
                let text = format!("message {id} to {}: {why}", to.fmt_short());
                self.raise_until("message_failed", text, clock::since_boot().after(FAILURE_SHOWN));
            }
            Event::LogForked { owner } => self.raise("audit_fork", format!("of {owner}")),
            Event::Equivocation { peer, .. } => {
                let until = clock::since_boot().after(EQUIVOCATION_SHOWN);
                self.raise_until("equivocation", format!("by {peer}"), until);
            }
            Event::NameMoved { name, claimant, .. } => {
                self.raise("name_moved", format!("{name} is now claimed by {claimant}"));
            }
            _ => {}
        }
    }

    fn table(&self) -> parking_lot::MutexGuard<'_, BTreeMap<&'static str, ActiveItem>> {
        self.active.lock()
    }
}

/// Describes the offset from a peer's signature, which may be hours old.
fn skew_text(offset_ms: Option<i64>) -> String {
    let Some(ms) = offset_ms else { return "this clock is ahead of a peer's".to_owned() };
    let offset = homing_api::words::duration(Duration::from_millis(ms.unsigned_abs()));
    if ms > 0 {
        format!("this clock is up to {offset} ahead of a peer's")
    } else {
        format!("this clock is at least {offset} behind a peer's")
    }
}

fn describe(item: &Item, active: &ActiveItem) -> HealthItem {
    let advice = advice(item.code);
    let text = if active.text.is_empty() { advice } else { format!("{}; {advice}", active.text) };
    HealthItem {
        code: item.code.to_owned(),
        severity: item.severity,
        title: item.title.to_owned(),
        text,
        since: Stamp(active.since),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(health: &Health) -> Vec<String> {
        health.visible().into_iter().map(|item| item.code).collect()
    }

    #[test]
    fn a_condition_shows_after_its_time_and_ends_when_cleared() {
        let health = Health::default();
        health.raise("no_relay", "");
        health.raise("relay_unreachable", "r: refused");
        assert_eq!(codes(&health), ["no_relay"]);
        health.table().get_mut("relay_unreachable").unwrap().raised = Mono(0);
        assert_eq!(codes(&health), ["relay_unreachable", "no_relay"]);
        health.clear("no_relay");
        assert_eq!(codes(&health), ["relay_unreachable"]);
        assert!(health.visible()[0].text.starts_with("r: refused; "));
    }

    #[test]
    fn a_dependent_condition_is_hidden() {
        let health = Health::default();
        for code in ["relay_unreachable", "relay_degraded"] {
            health.raise(code, "");
            health.table().get_mut(code).unwrap().raised = Mono(0);
        }
        assert_eq!(codes(&health), ["relay_unreachable"]);
    }

    #[test]
    fn raising_again_keeps_the_time() {
        let health = Health::default();
        health.raise("no_relay", "");
        health.table().get_mut("no_relay").unwrap().since = Wall(7);
        health.raise("no_relay", "still");
        assert_eq!(health.visible()[0].since, Stamp(Wall(7)));
    }

    #[test]
    fn a_condition_with_an_end_expires() {
        let health = Health::default();
        health.raise_until("message_failed", String::new(), Mono::MAX);
        assert_eq!(codes(&health), ["message_failed"]);
        health.raise_until("message_failed", String::new(), Mono(0));
        assert!(codes(&health).is_empty());
    }

    #[test]
    fn every_dependency_is_declared() {
        for item in ITEMS {
            let known = |code| ITEMS.iter().any(|other| other.code == code);
            assert!(item.depends_on.is_none_or(known), "{}", item.code);
        }
    }
}
