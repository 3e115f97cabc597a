//! Fits text to the width of the terminal without damaging anything that people copy.
//!
//! Lines break only at spaces, so tickets, URLs and paths stay whole. A command stays on one line if
//! it fits, and otherwise continues with backslashes. JSON and comment lines are left alone.

use unicode_width::UnicodeWidthStr;

/// The programs whose command lines appear in hints and examples.
const PROGRAMS: [&str; 10] = [
    "homing",
    "sudo",
    "chmod",
    "kill",
    "curl",
    "ssh",
    "ssh-keygen",
    "openssl",
    "sysctl",
    "timedatectl",
];
const CONTINUATION: &str = " \\";

/// Returns the number of terminal columns that `text` occupies, ignoring colour codes.
pub(crate) fn columns(text: &str) -> usize {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.len();
    }
    let mut parts = text.split('\x1b');
    let first = parts.next().map_or(0, UnicodeWidthStr::width);
    first + parts.map(|part| part.split_once('m').map_or(part, |p| p.1).width()).sum::<usize>()
}

/// Cuts `text` to `width` columns, the last of which is then an ellipsis.
pub(crate) fn cut(text: &str, width: usize) -> String {
    if columns(text) <= width {
        return text.to_owned();
    }
    let mut kept: String = text.chars().take(width).collect();
    while columns(&kept) >= width && kept.pop().is_some() {}
    kept + "…"
}

/// Wraps every line that is wider than `width`. `None` means no limit.
pub(crate) fn wrap(text: &str, width: Option<usize>) -> String {
    let Some(width) = width else { return text.to_owned() };
    text.split('\n').map(|line| wrap_line(line, width)).collect::<Vec<_>>().join("\n")
}

fn wrap_line(line: &str, width: usize) -> String {
    let body = line.trim_start_matches(' ');
    let margin = &line[..line.len() - body.len()];
    if columns(line) <= width || body.starts_with(['{', '"', '#']) {
        return line.to_owned();
    }
    if let Some((command, comment)) = body.split_once(" # ").filter(|_| is_command(body)) {
        let comment = fill("", 0, comment, width.saturating_sub(margin.len() + 2));
        let comment: String = comment.lines().map(|line| format!("{margin}# {line}\n")).collect();
        return comment + &fill(margin, margin.len() + 2, command, width);
    }
    // Continuation lines align with the last column, or with the text after a label like `why:`.
    let is_left = |at: &usize| columns(&body[..*at]) + margin.len() <= width / 2;
    let gaps = body.rmatch_indices("  ").map(|(at, _)| at + 2);
    let column = gaps.filter(|at| !body[*at..].starts_with(' ')).find(is_left);
    let label = body.find(' ').filter(|at| body[..*at].ends_with([':', '└'])).map(|at| at + 1);
    match column.or(label.filter(is_left)) {
        Some(at) => {
            let (head, rest) = line.split_at(margin.len() + at);
            fill(head, columns(head), rest, width)
        }
        None if is_command(body) => fill(margin, margin.len() + 2, body, width),
        None => fill(margin, margin.len().max(2), body, width),
    }
}

/// Appends `text` to `head`, starting new lines at column `indent`.
fn fill(head: &str, indent: usize, text: &str, width: usize) -> String {
    let (mut done, mut line, mut space) = (String::new(), head.to_owned(), "");
    for phrase in phrases(text) {
        let whole = phrase.join(" ");
        let is_first = space.is_empty();
        let room = width.saturating_sub(if is_first { columns(head) } else { 2 });
        let pieces = if columns(&whole) <= room { vec![whole] } else { phrase };
        for (i, piece) in pieces.iter().enumerate() {
            let needed = columns(piece) + if i + 1 < pieces.len() { CONTINUATION.len() } else { 0 };
            let overflows = columns(&line) + space.len() + needed > width;
            if overflows && (!space.is_empty() || needed <= width) {
                if !line.trim().is_empty() {
                    done.extend([line.trim_end(), if i > 0 { CONTINUATION } else { "" }, "\n"]);
                }
                line = " ".repeat(indent.min(width.checked_sub(needed).unwrap_or(indent)));
                space = "";
            }
            line.extend([space, piece.as_str()]);
            space = " ";
        }
    }
    done + &line
}

fn is_command(text: &str) -> bool {
    let first = text.split(' ').next().unwrap_or_default();
    PROGRAMS.contains(&first.trim_start_matches(['`', '(']))
}

/// Splits text into single words and whole commands. A quoted argument counts as one word.
pub(super) fn phrases(text: &str) -> Vec<Vec<String>> {
    let mut phrases: Vec<Vec<String>> = Vec::new();
    let (mut rest, mut in_command) = (text.trim_matches(' '), false);
    while !rest.is_empty() {
        let quote = rest.chars().next().filter(|c| in_command && matches!(c, '\'' | '"'));
        let closed = quote.and_then(|quote| rest[1..].find(quote)).map_or(0, |at| at + 1);
        let end = rest[closed..].find(' ').map_or(rest.len(), |at| closed + at);
        let word = &rest[..end];
        match phrases.last_mut() {
            Some(command) if in_command && !word.starts_with('(') => command.push(word.to_owned()),
            _ => {
                in_command = is_command(word);
                phrases.push(vec![word.to_owned()]);
            }
        }
        in_command &= word == "." || !word.ends_with([',', ';', '.', ':', '`', ')']);
        rest = rest[end..].trim_start_matches(' ');
    }
    phrases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_hangs_under_its_label_and_a_command_stays_whole() {
        let wrapped = wrap("  try: ask its owner, then: homing wait trusted b; or not", Some(40));
        assert_eq!(wrapped, "  try: ask its owner, then:\n       homing wait trusted b; or not");
    }

    #[test]
    fn a_shell_reads_the_same_command_at_every_width() {
        let command = "  homing send agent-b 'two  spaces; 日本語' --reason \"it's late\" --expires 30d  # a long comment";
        let run = |text: &str| {
            let script = format!("homing() {{ printf '<%s>' \"$@\"; }}\n{text}");
            std::process::Command::new("sh").args(["-c", &script]).output().unwrap()
        };
        let expected = run(command);
        assert!(expected.stdout.ends_with(b"<30d>"));
        for width in 30..100 {
            let wrapped = wrap(command, Some(width));
            assert!(wrapped.lines().all(|line| columns(line) <= width), "{wrapped}");
            assert_eq!(run(&wrapped), expected, "{wrapped}");
        }
    }

    #[test]
    fn tickets_and_json_are_not_broken() {
        for line in [
            format!("  ticket  {}", "x".repeat(200)),
            format!("{{\"a\": \"{}\"}}", "b ".repeat(90)),
        ] {
            assert_eq!(wrap(&line, Some(80)), line);
        }
    }
}
