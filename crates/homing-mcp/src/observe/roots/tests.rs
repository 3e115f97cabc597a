use super::*;

const REPLY: &str = r#"{"result":{"roots":[{"uri":"file:///secret"}]},"id":0,"jsonrpc":"2.0"}"#;

/// Returns what the server of an unknown service receives, which no split of the input changes.
fn filtered(new: fn(bool) -> RootsFilter, input: &str) -> String {
    let outputs = [input.len(), 1, 2, 7].map(|size| {
        let mut filter = new(false);
        let pieces = input.as_bytes().chunks(size);
        let mut output: Vec<u8> = pieces.flat_map(|p| filter.push(p.to_vec()).unwrap()).collect();
        output.extend(filter.finish().unwrap());
        String::from_utf8(output).unwrap()
    });
    let mut filter = new(false);
    let lines = input.split_inclusive('\n');
    let mut by_line: Vec<u8> = lines.flat_map(|line| filter.push(line.into()).unwrap()).collect();
    by_line.extend(filter.finish().unwrap());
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
