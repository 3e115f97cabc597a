//! Reads and replaces the fields of one Server-Sent Event that is held whole.

use homing_api::sse::lexer::{Field, Lexer, Token};

/// Returns the event's JSON on one line. Valid JSON has line breaks only between tokens.
pub fn data(event: &[u8]) -> String {
    let lines = tokens(event).filter_map(|(token, _)| match token {
        Token::Line { field: Field::Data, value, .. } => Some(String::from_utf8_lossy(value)),
        _ => None,
    });
    lines.collect::<Vec<_>>().join(" ")
}

/// Returns the event's ID.
pub fn id(event: &[u8]) -> Option<&[u8]> {
    let ids = tokens(event).filter_map(|(token, _)| match token {
        Token::Line { field: Field::Id, value, is_complete: true } => Some(value),
        _ => None,
    });
    ids.last().filter(|id| !id.is_empty())
}

/// Returns the event with another ID, other data or both. Its remaining lines stay.
pub fn with(event: &[u8], id: Option<&str>, data: Option<&str>) -> String {
    let mut lines = Vec::new();
    for (token, text) in tokens(event) {
        match token {
            Token::Line { field: Field::Id, .. } if id.is_some() => {}
            Token::Line { field: Field::Data, .. } if data.is_some() => {}
            Token::Line { is_complete, .. } => {
                let line = &text[..text.len() - usize::from(is_complete)];
                lines.push(String::from_utf8_lossy(line).into_owned());
            }
            _ => {}
        }
    }
    lines.extend(id.map(|id| format!("id: {id}")));
    lines.extend(data.map(|data| format!("data: {data}")));
    lines.join("\n") + "\n\n"
}

fn tokens(mut event: &[u8]) -> impl Iterator<Item = (Token<'_>, &[u8])> {
    let mut lexer = Lexer::default();
    std::iter::from_fn(move || lexer.read(&mut event))
}

#[cfg(test)]
mod tests {
    use homing_api::sse::SseDecoder;

    use super::*;
    use crate::observe::{Framing, Observer};

    #[test]
    fn all_readers_agree_on_every_spelling_of_an_event() {
        for spelling in [
            "id: 7|data: {\"id\":1}||",
            "\u{feff}data:{\"id\":1}|id:7||",
            "data: {|data|: data: x|database: x|id: 6|id: 7|data: \"id\":1}|event: message||",
        ] {
            for (end, size) in [("\n", 1), ("\r", 2), ("\r\n", 1), ("\r\n", 3), ("\r\n", 999)] {
                let event = spelling.replace('|', end).into_bytes();
                let mut decoder = SseDecoder::default();
                let mut observer = Observer::new(Framing::Events);
                let mut ids = Vec::new();
                for piece in event.chunks(size) {
                    decoder.push(piece).unwrap();
                    observer.push(piece, |seen| ids.extend(seen.id));
                }
                assert_eq!(ids, ["1"], "{spelling}");
                assert_eq!(decoder.poll_event().unwrap().data.replace('\n', " "), data(&event));
                assert_eq!((decoder.last_id(), id(&event)), (Some("7"), Some(&b"7"[..])));
            }
        }
    }
}
