//! Passes seeded random backups and keys through what people store them in.

use super::*;

const CASES: u8 = 60;

fn key(seed: u8) -> IdentityKey {
    IdentityKey::from_seed([seed; 32])
}

fn backup(seed: u8) -> Backup {
    let noise = Sha256::digest([seed]);
    let mut backup = Backup::of(&key(seed));
    let files = backup.homes.entry([AGENT, "relay"][usize::from(seed % 2)].into()).or_default();
    files.insert("fleets/a/key.json".into(), identity::to_json(&key(!seed)).into_bytes().into());
    files.insert("fleets/a/my \"notes\"".into(), noise[..usize::from(seed % 32)].to_vec().into());
    backup
}

fn kept(text: &str) -> Vec<Vec<u8>> {
    let wrapped: Vec<_> = text.as_bytes().chunks(60).map(String::from_utf8_lossy).collect();
    let texts = [
        text.to_owned(),
        format!("\u{feff}{}", text.replace('\n', "\r\n")),
        format!("Homing {{laptop}}\n{text}\nKeep it safe."),
        text.replace('\n', " "),
        text.replace('\n', "\\n"),
        text.replace(" \"", " “").replace('"', "”").replace(' ', "\u{a0}"),
        format!("name,notes\nhoming,\"{}\"\n", text.replace('"', "\"\"")),
        json!({"items": [{"notes": text, "other": "x".repeat(5_000)}]}).to_string(),
        wrapped.join("\n> "),
    ];
    let utf_16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let marked = [&[0xff, 0xfe], utf_16.as_slice()].concat();
    texts.into_iter().map(String::into_bytes).chain([utf_16, marked]).collect()
}

fn identity_in(bytes: &[u8]) -> Option<homing_types::PublicKey> {
    identity_file::parse(Path::new("copy"), bytes).ok().map(|key| key.public())
}

#[test]
fn backups_and_keys_open_however_they_were_kept() {
    for seed in 0..CASES {
        for bytes in kept(&backup(seed).encode()) {
            assert_eq!(Backup::decode(&bytes), Some(Ok(backup(seed))), "seed {seed}");
            assert_eq!(identity_in(&bytes), Some(key(seed).public()), "seed {seed}");
        }
        for bytes in kept(&identity::to_json(&key(seed))) {
            assert_eq!(identity_in(&bytes), Some(key(seed).public()), "seed {seed}");
        }
    }
}

#[test]
fn a_damaged_backup_is_never_read_as_another() {
    let (backup, text) = (backup(7), backup(7).encode());
    for at in 0..text.len() {
        let mut changed = text.as_bytes().to_vec();
        changed[at] ^= 1;
        for bytes in [&changed, &text.as_bytes()[..at]] {
            assert!(Backup::decode(bytes).and_then(Result::ok).is_none_or(|it| it == backup));
            assert!(identity_in(bytes).is_none_or(|it| it == key(7).public()));
        }
    }
}

#[test]
fn two_keys_are_not_chosen_between() {
    let text = identity::to_json(&key(1)) + &identity::to_json(&key(2));
    assert_eq!(identity_in(text.as_bytes()), None);
    assert_eq!(identity_in(&text.as_bytes()[..text.len() - 9]), None);
}

#[test]
fn an_identity_alone_is_a_plain_key_file() {
    assert_eq!(*Backup::of(&key(1)).encode(), identity::to_json(&key(1)));
}

#[test]
fn a_backup_names_no_file_outside_its_places() {
    for path in ["../identity.json", "config.toml", "fleets/a/../../x", "fleets/../x", "/x"] {
        let files = [(path.to_owned(), Vec::new().into())].into();
        let text = Backup { homes: [(AGENT.to_owned(), files)].into() }.encode();
        assert_eq!(Backup::decode(text.as_bytes()), Some(Err(BackupError::Damaged)), "{path}");
    }
}
