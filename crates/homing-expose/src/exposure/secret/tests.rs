//! Tests the syntax of header files, the mask and the list of spenders.

use homing_types::NodeId;
use homing_types::fleet::Party;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use proptest::prelude::*;
use serde_json::json;

use super::mask::{Mask, MaskedBody};
use super::syntax::{SyntaxError, parse};
use super::{fuzzing, spenders};

fn mask(file: &str) -> Mask {
    Mask::new(&parse(file.as_bytes()).unwrap())
}

#[test]
fn a_fault_is_named_by_its_line_alone() {
    for (file, fault) in [
        ("# none\n", SyntaxError::Empty),
        ("\r\nsk-12345678", SyntaxError::Form(2)),
        ("KEY=sk:1", SyntaxError::Form(1)),
        ("Authorization: Bearer \n", SyntaxError::NoValue(1)),
        ("a: “key”", SyntaxError::Character(1)),
        ("a: 1\nA: 2", SyntaxError::Repeated(2)),
        ("Host: a", SyntaxError::Reserved(1, "host")),
    ] {
        assert_eq!(parse(file.as_bytes()).err(), Some(fault));
    }
}

#[test]
fn credentials_are_masked_in_their_usual_spellings_and_settings_are_not() {
    for (file, said, passed) in [
        ("Authorization: Bearer ab/cd+ef", "bad ab/cd+ef\n", "bad ********\n"),
        ("X-Key: ab/cd+ef", "ab\\/cd+ef ab%2Fcd%2Bef\n", "********* ************\n"),
        ("Authorization: Basic bWU6cGFzc3dvcmQ=", "me:password\n", "me:********\n"),
        ("Cookie: a=12345678; language=en", "language 12345678\n", "language ********\n"),
        ("X-Custom: 0123456789abcdef", "0123456789abcdef", "****************"),
        ("X-Session-Id: 0123456789abcdef", "0123456789abcdef", "****************"),
        (
            "X-Goog-User-Project: research-prod-481516",
            "research-prod-481516",
            "research-prod-481516",
        ),
        (
            "OpenAI-Organization: org-0123456789abcdef",
            "org-0123456789abcdef",
            "org-0123456789abcdef",
        ),
        ("X-Region: northamerica-northeast1", "northamerica-northeast1", "northamerica-northeast1"),
        ("X-Author: research-team", "research-team", "research-team"),
        ("X-Stage: production", "production", "production"),
        ("Content-Type: application/json", "application/json", "application/json"),
    ] {
        let mut mask = mask(file);
        assert_eq!(
            [mask.push(said.as_bytes()), mask.finish()].concat(),
            passed.as_bytes(),
            "{file}"
        );
    }
}

#[test]
fn what_is_held_back_does_not_confirm_a_guess() {
    for piece in ["so sk-1", "so sk-9", "so what", "so "] {
        assert_eq!(mask("Authorization: Bearer sk-12345678").push(piece.as_bytes()), b"so ");
    }
}

#[tokio::test]
async fn held_bytes_precede_the_trailers_which_are_masked_too() {
    let file = "key: 12345678";
    let data = ["a 1234", "5678 123"].map(|text| Frame::data(Bytes::from(text)));
    let frames = data.into_iter().chain([Frame::trailers(parse(file.as_bytes()).unwrap().0)]);
    let body = StreamBody::new(futures_util::stream::iter(frames.map(Ok::<_, !>)));
    let passed = MaskedBody::new(body, mask(file)).collect().await.unwrap();
    assert_eq!(passed.trailers().unwrap()["key"], "********");
    assert_eq!(passed.to_bytes(), "a ******** 123");
}

#[test]
fn spenders_are_those_whom_the_policy_lets_in() {
    let rules = json!([
        {"from": "tag:guest", "to": "*", "services": ["443"], "action": "deny"},
        {"from": ["tag:guest", "ci-*"], "to": "*", "services": ["llm"], "rate": "5/m"},
        {"from": "tag:other", "to": "elsewhere", "services": ["llm"]},
    ]);
    let host = Party { node_id: NodeId([1; 32]), name: None, tags: &[], uses: None, offers: None };
    let listed = |default: &str| {
        let policy = serde_json::from_value(json!({"default": default, "rule": rules})).unwrap();
        let fleet = "lab".parse().unwrap();
        let all = spenders::members(&policy, &fleet, host, &"llm".parse().unwrap(), &[443]);
        all.iter().map(|it| format!("{} {:?}", it.who, it.limits)).collect::<Vec<_>>()
    };
    assert_eq!(listed("deny"), [r#"ci-* ["at most 5/m"]"#]);
    assert_eq!(listed("allow")[1], "every member of lab other than tag:guest, ci-* []");
}

proptest! {
    #[test]
    fn a_file_means_the_same_however_it_was_saved(
        key in "[!-~]{1,40}",
        end in "\n|\r\n|\r",
        gap in "[ \t\u{a0}]{0,2}",
    ) {
        let text = format!("\u{feff}X-Key{gap}:{gap}{key}{gap}{end}{end}# café{end}{gap}b: 2");
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for bytes in [wide(u16::to_le_bytes), wide(u16::to_be_bytes), text.as_bytes().to_vec()] {
            let headers = parse(&bytes).unwrap().0;
            prop_assert!(headers.len() == 2 && headers["x-key"] == key);
        }
    }

    #[test]
    fn overlapping_secrets_are_masked_wherever_the_pieces_end(
        file in "a-key: [ab]{8,9}\nb-key: [ab]{8,12}",
        response in "[ab]{0,600}",
        size in 1..20_usize,
    ) {
        fuzzing::check_masking(file.as_bytes(), response.as_bytes(), size);
    }
}
