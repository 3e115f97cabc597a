//! Names what the thief of a working key, or of the home around it, holds besides the key.

use std::collections::BTreeSet;

use homing_api::HOMING;
use homing_core::fleets::stored_memberships;
use homing_core::io::Stored;
use homing_fleet::Keyring;
use homing_home::store;
use homing_types::fleet::{Membership, Notice, short_key};
use homing_types::{IdentityKey, Name};
use serde::Serialize;

use crate::commands::config;
use crate::session::Session;

const REPLACE_ACCOUNT: &str = "move its funds to a new account, and anchor with that";
const REPLACE_TLS: &str = "replace the certificate, and give its clients any new pin";
const REPLACE_COPY: &str =
    "if its fleet still accepts it, rotate the fleet key or revoke the delegate";
const CLOSE_TOKEN: &str = "with the fleet key: homing fleet close INVITATION";
/// The settings that hold or name a secret, with their remedies.
const SETTINGS: [(&str, &str); 5] = [
    ("audit.anchor.key_file", REPLACE_ACCOUNT),
    ("audit.anchor.keystore", REPLACE_ACCOUNT),
    ("relay.key", REPLACE_TLS),
    ("otlp.headers", "replace the credentials at the receiver"),
    ("registry.database", "change the database's password"),
];
/// The same for files in the home.
const FILES: [(&str, &str); 3] = [
    ("relay-certificate.pem", REPLACE_TLS),
    ("join-token", CLOSE_TOKEN),
    ("token-files.json", CLOSE_TOKEN),
];
/// What an agent may have had, for an issuer that lacks its home.
const IN_GENERAL: [(&str, &str, &str); 4] = [
    ("invitation", "the invitation of every fleet that the agent has joined", CLOSE_TOKEN),
    (
        "use_count",
        "the signature for any limited invitation whose uses the agent counts",
        CLOSE_TOKEN,
    ),
    (
        "reference",
        "the keys of its references, whose IPNS names stay the thief's",
        "publish each again, and have readers use AGENT/NAME",
    ),
    (
        "secret",
        "any fleet key, token, anchor account or relay key on its host",
        "replace them; for a fleet key: homing fleet rotate",
    ),
];

/// Something that the thief holds, and what ends that.
#[derive(Debug, Serialize)]
pub(super) struct Exposure {
    kind: &'static str,
    what: String,
    remedy: String,
}

impl Exposure {
    fn new(kind: &'static str, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { kind, what: what.into(), remedy: remedy.into() }
    }
}

/// Lists what the predecessors of `key` gave away, as exactly as this home can tell.
pub(super) fn exposures(session: &Session, key: &IdentityKey) -> Vec<Exposure> {
    let stored = super::stored(session, key.node_id());
    let homing = if stored.is_some() { HOMING.to_string() } else { "homing".to_owned() };
    let mut list = vec![
        Exposure::new(
            "grants",
            "grants that the old key signed, which become void along with yours",
            format!("on the agent, once it runs with the new key: {homing} key confirm"),
        ),
        Exposure::new(
            "log_key",
            "the keys of the audit log so far, and of the agent's cosignatures",
            "a new log begins; rely on the old one only as far as it was witnessed or anchored",
        ),
    ];

    if let Some(stored) = stored {
        list.extend(stored_memberships(&stored.fleets).iter().map(invitation));
        list.extend(use_counts(&stored, key));
        list.extend(references(&stored));
        list.extend(secrets(session));
    } else {
        let record = store::peek_record(&session.home.database(), key.node_id());
        list.extend(record.iter().flat_map(Membership::of_record).map(|it| invitation(&it)));
        list.extend(IN_GENERAL.map(|(kind, what, remedy)| Exposure::new(kind, what, remedy)));
    }
    list
}

/// A confirmed member counts too, because its earlier records have the sealed invitation.
fn invitation(membership: &Membership) -> Exposure {
    let (fleet, id) = (membership.fleet_name().as_str(), short_key(&membership.invitation().key));
    Exposure::new(
        "invitation",
        format!("invitation {id} of fleet {fleet}, which admits others while it is open"),
        close(fleet, &id),
    )
}

fn close(fleet: &str, id: &str) -> String {
    format!(
        "with the fleet key: homing fleet close {id} --fleet {fleet}; its members stay, so look for strangers: \
     homing fleet members {fleet}"
    )
}

fn use_counts(stored: &Stored, key: &IdentityKey) -> Vec<Exposure> {
    let counted = stored.fleets.values().filter_map(|row| {
        let notice = Notice::parse(row).ok()?;
        let invitation = notice.invitation()?;
        (invitation.limit.as_ref()?.counter == key.public())
            .then(|| (notice.fleet_name().to_string(), short_key(&invitation.key)))
    });
    let describe = |(fleet, id): (String, String)| {
        Exposure::new(
            "use_count",
            format!("the signature that counts the uses of invitation {id} of fleet {fleet}"),
            close(&fleet, &id),
        )
    };
    counted.collect::<BTreeSet<_>>().into_iter().map(describe).collect()
}

fn references(stored: &Stored) -> impl Iterator<Item = Exposure> {
    stored.references.own.iter().filter_map(|own| {
        let (record, name) = (&own.reference.record, &own.reference.binding.as_ref()?.name);
        Some(Exposure::new(
            "reference",
            format!("the key of reference {name}, and so {} for good", record.name()),
            format!(
                "it points to {}, and returns to the value that this agent published last; give \
                 readers AGENT/{name} or the new IPNS name, and check it: {HOMING} ref list",
                record.value_text()
            ),
        ))
    })
}

fn secrets(session: &Session) -> Vec<Exposure> {
    let (dir, mut list) = (session.home.dir(), Vec::new());
    let mut add = |kind, what: String, remedy: &str| {
        list.push(Exposure::new(kind, format!("if the host was read: {what}"), remedy))
    };

    let keyring = Keyring::of(&session.home);
    for folder in keyring.key_folders() {
        let Some(fleet) = folder.file_name().and_then(|it| it.to_str()?.parse::<Name>().ok())
        else {
            add("fleet_key", format!("the signing key in {}", folder.display()), REPLACE_COPY);
            continue;
        };
        let remedy = match keyring.delegate_name(&fleet) {
            Some(name) => format!("with the fleet key: homing fleet revoke {name} --fleet {fleet}"),
            None => format!("{HOMING} fleet rotate {fleet}"),
        };
        add("fleet_key", format!("the signing key of fleet {fleet}"), &remedy);
    }

    for (file, remedy) in FILES.iter().filter(|(file, _)| dir.join(file).exists()) {
        add("secret", format!("the secrets that {file} holds or names"), remedy);
    }
    if std::fs::read_to_string(session.home.saved_variables()).is_ok_and(|text| text.contains('@'))
    {
        add("secret", "the credentials in proxy.json".to_owned(), "change the proxy's password");
    }

    let settings = config::layers(session).map_or_default(|layers| layers.settings());
    for (key, remedy) in SETTINGS {
        if settings.iter().any(|setting| setting.key == key && setting.value.is_some()) {
            add("secret", format!("the secret of {key}"), remedy);
        }
    }

    list
}

pub(super) fn text(exposures: &[Exposure]) -> String {
    let head = (!exposures.is_empty()).then(|| "\nThe thief also holds:\n".to_owned());
    head.into_iter()
        .chain(exposures.iter().map(|it| format!("* {}\n    {}\n", it.what, it.remedy)))
        .collect()
}
