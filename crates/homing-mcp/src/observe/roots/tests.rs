use super::*;
use crate::observe::root_fields::WITHHELD;

const REPLY: &str = r#"{"result":{"roots":[{"uri":"file:///secret"}]},"id":0,"jsonrpc":"2.0"}"#;

/// Returns what the server of an unknown service receives, which no split of the input changes.
fn filtered(new: fn(bool) -> RootsFilter, input: &str) -> String {
    let outputs = [input.len(), 1, 2, 7].map(|size| {
        let mut filter = new(false);
        let pieces = input.as_bytes().chunks(size);
        let mut output: Vec<u8> = pieces.flat_map(|p| filter.push(p.to_vec()).unwrap()).collect();
        output.extend(filter.finish(&mut drop).unwrap());
        String::from_utf8(output).unwrap()
    });
    let mut filter = new(false);
    let lines = input.split_inclusive('\n');
    let mut by_line: Vec<u8> = lines.flat_map(|line| filter.push(line.into()).unwrap()).collect();
    by_line.extend(filter.finish(&mut drop).unwrap());
    assert_eq!(by_line, outputs[0].as_bytes());
    assert!(outputs.iter().all(|o| *o == outputs[0] && o.len() == input.len()), "{outputs:?}");
    outputs[0].clone()
}

#[test]
fn roots_are_withheld_in_every_place_and_spelling() {
    let meta = r#""params":{"_meta":{"io.modelcontextprotocol\/clientCapabilities":@}}"#;
    for (members, sent, received) in [
        (r#""params":{"capabilities":@}"#, r#"{"roots":{},"sampling":{}}"#, r#"{"sampling":{}}"#),
        (r#""Params":{"capabilities":@}"#, r#"{"r\u006fots":{},"Roots":{},"roots":{}}"#, "{}"),
        (r#""params":{"capabilities":@}"#, r#"{"roots":{},"a":NaN}"#, "{}"),
        (meta, r#"{"roots":{}}"#, "{}"),
        (
            r#""result":{"roots":@,"rootſ":@},"r\u0065sult":{"roots":@}"#,
            r#"[{"uri":"]\"}"}]"#,
            "[]",
        ),
        (r#""params":{"input_responses":{"a":{"roots":@},"":{"roots":@}}}"#, "[{}]", "[]"),
        (r#""method":@"#, r#""notifications\/roots\/list_changed""#, WITHHELD),
    ] {
        for frame in [r#"{"jsonrpc":"2.0",#}"#, r#"[1,"{",{#,"jsonrpc":"2.0"}]"#] {
            let text = |value: &str| frame.replace('#', &members.replace('@', value));
            for new in [RootsFilter::of_body, RootsFilter::of_stdio] {
                assert_eq!(filtered(new, &text(sent)).replace(' ', ""), text(received));
            }
        }
    }
}

#[test]
fn no_way_of_splitting_lines_hides_roots() {
    for input in [
        format!("{{\"a\":\"\n{}\n", REPLY.replace(',', ",\r")),
        format!("{{\"a\":\r{REPLY}\r}}\n"),
        format!("{{\"params\":{{\"capabilities\":[\n{REPLY}\n"),
        format!("\u{feff}\u{a0}[]{REPLY}{REPLY}"),
        format!("{REPLY}\n{{\"a\":[\n{REPLY}\n"),
        REPLY.replace('{', "{\n"),
    ] {
        assert!(!filtered(RootsFilter::of_stdio, &input).contains("secret"), "{input}");
    }
}

#[test]
fn everything_else_keeps_its_bytes() {
    for input in [
        r#"{"result":{"roots":[1, -1]}}"#,
        r#"{"jsonrpc":"2.0","params":{"arguments":{"roots":[1],"result":{"roots":[1]}}}}"#,
        r#"{"jsonrpc":"2.0","result":{"content":{"roots":"a"}}}"#,
        r#"{"jsonrpc":"2.0","params":{"capabilities": {"b":1.0, "a":{"roots":1}}}}"#,
        r#"{"method":"unfinished"#,
    ] {
        assert_eq!(filtered(RootsFilter::of_stdio, input), input);
    }
    let broken = b"{\"method\":\"a\n{\"a\":".to_vec();
    assert_eq!(RootsFilter::of_stdio(true).push(broken.clone()), Ok(broken));
}

#[test]
fn what_cannot_be_filtered_is_refused() {
    let archive = format!("log.jsonl\n{REPLY}\n").into_bytes();
    assert!(RootsFilter::of_stdio(true).push(archive.clone()).is_ok());
    assert_eq!(RootsFilter::of_stdio(false).push(archive), Err(Unfit::Mixed));
    let wide = REPLY.encode_utf16().flat_map(u16::to_be_bytes).collect();
    assert_eq!(RootsFilter::of_body(true).push(wide), Err(Unfit::Encoding));
    let long = format!(r#"{{"result":{{"roots":["{}"#, "a".repeat(HELD_BYTES_MAX));
    assert_eq!(RootsFilter::of_body(true).push(long.into_bytes()), Err(Unfit::Size));
}

#[test]
fn the_filter_reports_what_an_observer_would_however_the_input_is_split() {
    let call = concat!(
        r#"{"jsonrpc":"2.0","id":7,"method":"tools/call","params":{"name":"a","#,
        r#""arguments":{"b":["\"}"]},"inputResponses":{"c":{"id":1,"roots":[{}]}}}}"#
    );
    let broken = r#"{"params":{"capabilities":["#;
    for lines in [[call, REPLY, call], [call, broken, call], ["text", call, "{\"a\":\r1}"]] {
        for end in ["\n", "\r\n"] {
            let input = lines.join(end) + end;
            let mut expected = Vec::new();
            Observer::new(Framing::Lines).push(input.as_bytes(), |seen| expected.push(seen));
            for size in 1..=input.len() {
                let mut filter = RootsFilter::of_stdio(true);
                let mut messages = Vec::new();
                let found = &mut |seen| messages.push(seen);
                let mut passed = Vec::new();
                for piece in input.as_bytes().chunks(size) {
                    passed.extend(filter.observe(piece.to_vec(), found).unwrap());
                }
                passed.extend(filter.finish(found).unwrap());
                assert_eq!(messages, expected, "{size}: {input}");
                let passed = String::from_utf8(passed).unwrap();
                assert!(!passed.contains(r#""roots":[{"#), "{size}: {passed}");
            }
        }
    }
}

#[test]
fn a_whole_message_loses_its_roots_while_it_is_read() {
    let frame =
        crate::message::Frame::parse_without_roots(format!("[{REPLY},[{REPLY}]]").as_bytes());
    assert!(frame.messages.iter().all(|message| !message.line.contains("secret")));
    assert!(frame.messages[0].is_well_formed() && !frame.messages[1].is_well_formed());
}
