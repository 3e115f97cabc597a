use std::cell::RefCell;

use hyper::body::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// Owns `mine`, while `theirs` and `7` are another caller's.
#[derive(Default)]
struct Guest(RefCell<Vec<String>>);

impl Caller for Guest {
    fn owner(&self, _: Kind, id: &str) -> Owner {
        match folded(id).as_str() {
            "mine" => Owner::Caller,
            "theirs" | "7" => Owner::Another,
            _ => Owner::Unknown,
        }
    }

    fn substitute(&self, _: Kind, _: &str) -> String {
        "none".to_owned()
    }

    fn claim(&self, kind: Kind, id: &str, _: Option<&Asked>) {
        self.0.borrow_mut().push(format!("{kind:?} {id}"));
    }

    fn seal(&self, _: &str) -> String {
        "sealed".to_owned()
    }

    fn unseal(&self, cursor: &str) -> Option<String> {
        (cursor == "sealed").then(|| "a=".to_owned())
    }
}

fn screened(body: &str) -> Result<String, Unreadable> {
    let new = Screen::new(&Guest::default(), &mut Asked::default()).json(body.as_bytes())?;
    Ok(new.map_or_else(|| body.to_owned(), |new| String::from_utf8(new).unwrap()))
}

/// Returns what passes of a response that comes in pieces of `size`.
fn passed(
    mut output: Output,
    guest: &Guest,
    all: &[u8],
    size: usize,
) -> Result<Vec<u8>, Unreadable> {
    let mut passed = Vec::new();
    for piece in all.chunks(size) {
        passed.extend(output.push(Bytes::copy_from_slice(piece), guest, &mut drop)?);
    }
    Ok([passed, output.finish(guest)?].concat())
}

#[test]
fn a_foreign_id_is_replaced_in_every_place_and_spelling() {
    for body in [
        r#"{"id":7,"method":"GetTask","params":{"id":"mine","id":@}}"#,
        r#"[{"Params":{"ta\u017fk_id":[@]},"method":"tasks/get"}]"#,
        r#"{"method":"tasks/pushNotification/get","params":[@]}"#,
        r#"{"method":"message/send","params":{"message":{"contextId":@,"referenceTaskIds":[@]}}}"#,
        r#"{"method":"subscriptions/listen","params":{"notifications":{"taskIds":["mine",@]}}}"#,
        r#"{"method":"ping","params":{"_meta":{"io.modelcontextprotocol/related-task":{"taskId":@}}}}"#,
    ] {
        for id in [r#""theirs""#, r#"" THE-IRS""#, r#""\u0074heirs""#, "7.0"] {
            assert_eq!(screened(&body.replace('@', id)), Ok(body.replace('@', r#""none""#)));
        }
    }
}

#[test]
fn other_data_stays_and_invalid_json_is_unreadable() {
    for body in [
        r#"{"method":"tools/call","params":{"name":"theirs","arguments":{"taskId":"theirs"}}}"#,
        r#"{"method":"tools/list","params":{"cursor":"sealed"}}"#,
        r#"{"method":"GetTask","params":{"id":"sealed"}}"#,
        r#"{"method":"user.get","params":{"id":7}}"#,
    ] {
        assert_eq!(screened(body).as_deref(), Ok(body));
    }
    for body in [r#"{"a":NaN}"#, "\0{\0}", "{}{}"] {
        assert_eq!(screened(body), Err(Unreadable));
    }
}

#[test]
fn a_url_is_screened_as_any_router_reads_it() {
    for (path, query, wanted) in [
        ("/v1/TASKS/%74heirs%3Acancel", None, Some("/v1/TASKS/none:cancel")),
        ("/tasks%2Ftheirs", Some("a=1"), Some("/tasks/none?a=1")),
        (
            "/tasks",
            Some("context_id=7&pageToken=sealed"),
            Some("/tasks?context_id=none&pageToken=a%3D"),
        ),
        ("/tasks/mine/pushNotificationConfigs/7", None, None),
        ("/users/7", Some("id=7"), None),
    ] {
        let new = Screen::new(&Guest::default(), &mut Asked::default()).url(path, query);
        assert_eq!(new.as_deref(), wanted);
    }
}

#[test]
fn a_list_is_narrowed_or_fails_however_it_is_split() {
    let all = concat!(
        r#"{"id":1,"result":{"tasks":[{"taskId":"theirs"},{"taskId":"mine"},{"id":"old","status":{}}],"#,
        r#""totalSize":3,"nextCursor":"old"}}"#
    );
    let own =
        r#"{"id":1,"result":{"tasks":[{"taskId":"mine"}],"totalSize":1,"nextCursor":"sealed"}}"#;
    let news = r#"{"method":"notifications/tasks/status","params":{"taskId":"theirs"}}"#;
    let events = format!(": hello\ndata: {news}\n\ndata: {all}\n\n");
    let guest = Guest::default();
    for size in 1..events.len() {
        let read = |format, lists, text: &str| {
            let output = Output::new(format, Asked { lists, ..Asked::default() });
            passed(output, &guest, text.as_bytes(), size).map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(read(Format::Json, true, all).as_deref(), Ok(own));
        assert_eq!(read(Format::Events, false, &events), Ok(format!(": hello\ndata: {own}\n\n")));
        assert_eq!(read(Format::Json, false, all), Err(Unreadable));
    }
    assert!(guest.0.borrow().is_empty());
}

#[test]
fn grpc_is_screened_and_its_tasks_are_noted() {
    let guest = Guest::default();
    let mut asked = Asked::default();
    let path = "/a2a.v1.A2AService/GetTask";
    let new = Screen::new(&guest, &mut asked).grpc(path, &grpc::framed(b"\x0a\x07tasks/7\x10\x01"));
    assert_eq!(new, Ok(Some(grpc::framed(b"\x0a\x0atasks/none\x10\x01"))));

    let response = grpc::framed(b"\x0a\x06\x0a\x01t\x12\x01c");
    assert_eq!(passed(Output::new(Format::Grpc, asked), &guest, &response, 1), Ok(response));
    assert_eq!(*guest.0.borrow(), ["Task t", "Context c"]);
}

/// Screens a body by way of its abridged text, which it reads in pieces of `size`.
fn screened_abridged(body: &[u8], size: usize) -> Result<Vec<u8>, Unreadable> {
    let mut abridger = Abridger::new(7);
    let mut aside = Vec::new();
    for piece in body.chunks(size) {
        aside.append(&mut abridger.push(piece)?);
    }
    let text = abridger.finish()?;
    let text = Screen::new(&Guest::default(), &mut Asked::default()).json(&text)?.unwrap_or(text);
    assert!(text.len() < 500, "{} bytes are held", text.len());
    let bytes = |piece| match piece {
        Piece::Text(range) => &text[range],
        Piece::Aside(range) => &aside[range.start as usize..range.end as usize],
    };
    Ok(abridger.restore(&text).into_iter().flat_map(bytes).copied().collect())
}

proptest! {
    #[test]
    fn an_abridged_body_is_screened_like_the_whole_one(
        unit in r#"(a|é|😀|\\"|\\\\|\\n|\\u00e9|\\udead){1,4}"#,
        flaws in vec((0..4_096usize, select(&b"\"\\\n\xc3\xffu"[..])), 0..2),
        size in 1..10_000usize,
    ) {
        let mut long = unit.repeat(5_000).into_bytes();
        for (at, byte) in flaws {
            long[at] = byte;
        }
        let body = br#"{"params":{"message":{"parts":["@"],"taskId":"7","text":"@"}},"method":"SendMessage"}"#;
        let body = body.split(|byte| *byte == b'@').collect::<Vec<_>>().join(&long[..]);
        let whole = Screen::new(&Guest::default(), &mut Asked::default()).json(&body);
        prop_assert!(screened_abridged(&body, size) == whole.map(Option::unwrap));
    }
}

#[test]
fn a_long_string_cannot_hide_an_id_a_key_or_a_method() {
    for body in [
        r#"{"method":"GetTask","params":{"id":"@theirs"}}"#,
        r#"{"method":"GetTask","params":{"@id":"theirs"}}"#,
        r#"{"method":"Get@Task","params":{"id":"theirs"}}"#,
        r#"{"method":["Get@Task"],"params":{"id":"theirs"}}"#,
    ] {
        let body = body.replace('@', &"-".repeat(5_000));
        assert_eq!(screened_abridged(body.as_bytes(), 100), Err(Unreadable));
    }
}
