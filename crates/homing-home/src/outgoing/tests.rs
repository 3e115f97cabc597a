use std::fs;

use homing_api::documents::ServiceOptions;
use homing_types::{IdentityKey, identity};

use super::*;
use crate::backup::Backup;

#[test]
fn keys_are_recognised_however_they_were_saved() {
    for seed in 1..20 {
        let key = IdentityKey::from_seed([seed; 32]);
        for (text, secret) in [
            (identity::to_json(&key), Secret::Key),
            (Backup::of(&key).encode_in_full().to_string(), Secret::Backup),
            (format!("homing-owner-1-{}", format!("{seed:02x}").repeat(36)), Secret::Key),
        ] {
            for bytes in [
                format!("my notes\n{text}").replace('\n', "\r\n> ").into_bytes(),
                serde_json::json!({ "saved": text }).to_string().into_bytes(),
                format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
                [b"caf\xe9 ", text.as_bytes()].concat(),
                b"notes\n".iter().copied().chain(text.bytes().flat_map(|it| [it, 0])).collect(),
                [b"\xff\xfea\0", text.as_bytes()].concat(),
                text.chars().flat_map(|it| u32::from(it).to_be_bytes()).collect(),
            ] {
                assert_eq!(Secrets::default().in_bytes(&bytes), Some(secret), "{text}");
            }
        }
    }
}

#[test]
fn text_about_secrets_is_not_one() {
    for text in [
        "",
        r#"{"schema":"homing.identity/v1","secret_key":"<64 hex>"}"#,
        &format!(r#"{{"secret_key":"{}"}}"#, "a".repeat(64)),
        &format!("homing up --join homingfleet1{}", "a".repeat(400)),
        "Authorization: Bearer your-api-key-goes-here",
        include_str!("formats.rs"),
        include_str!("../backup.rs"),
    ] {
        assert_eq!(Secrets::default().in_bytes(text.as_bytes()), None, "{text}");
    }
}

#[test]
fn a_file_in_use_is_known_by_its_present_text() {
    let dir = tempfile::tempdir().unwrap();
    let (files, path) = (SecretFiles::default(), dir.path().join("vars"));
    let options = ServiceOptions { env_files: vec![path.clone()], ..ServiceOptions::default() };
    files.set_services([&options].into_iter());
    fs::write(&path, "").unwrap();
    assert_eq!(files.read().in_bytes(b""), None);
    fs::write(&path, "PORT=80\nAPI_KEY=example-0123456789\n").unwrap();
    assert_eq!(files.read().in_file_at(&path).unwrap(), Some(Secret::Variables));
    assert!(files.read().in_bytes(b"export API_KEY=example-0123456789\r\n").is_some());
    assert_eq!(files.read().in_bytes(b"PORT=80\nAPI_KEY=\n"), None);
}

#[test]
fn a_name_is_excluded_at_any_depth_and_a_path_from_the_top() {
    let parse = |pattern: &str| Excludes::parse(&[pattern.to_owned()], Path::new("/srv"));
    for (pattern, excluded, kept) in [
        (".git/", "a/.git/config", ".github"),
        ("*.log", "a/.b.log", "a.logs"),
        ("./a", "a/b", "b/a"),
        ("/srv/a", "a", "b/a"),
        ("a/*.pt", "a/b.pt", "a/b/c.pt"),
        ("**/a/b", "a/b", "b"),
        ("[id].js", "[id].js", "id.js"),
        ("*", "a", ""),
        (Excludes::literal("[*").as_str(), "[*", "[a"),
    ] {
        let excludes = parse(pattern).unwrap();
        assert!(excludes.covers(excluded.as_ref()) && !excludes.covers(kept.as_ref()), "{pattern}");
    }
    for invalid in ["", ".", "/", "../a", "!", "[a"] {
        assert!(parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn what_is_usually_private_leaves_only_if_it_is_asked_for() {
    let patterns = ["!ca.pem", "*.log", "!train.log"].map(str::to_owned);
    let excludes = Excludes::parse(&patterns, Path::new("/srv")).unwrap();
    for left_out in [".env", "a/.git/config", "tls/server.key", "other.pem", "a.log"] {
        assert!(excludes.covers(left_out.as_ref()), "{left_out}");
    }
    for kept in [".env.example", "tls/ca.pem", "train.log", "weights"] {
        assert!(!excludes.covers(kept.as_ref()), "{kept}");
    }
}
