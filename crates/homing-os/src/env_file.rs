//! Parses env files as people write them for a shell, Docker Compose or a dotenv library.
//!
//! ```text
//! # A comment
//! export KEY = two words   # another comment
//! PEM="first\nsecond"
//! PASSWORD='exactly $this'
//! DATA=${HOME}/data
//! ```
//! A `$` stays as it is unless a brace or the name of a known variable follows, because passwords
//! contain it. Any part of a line could be a secret, so an error gives only its number.

use std::collections::BTreeMap;

const BLANKS: [char; 5] = [' ', '\t', '\u{a0}', '\u{200b}', '\u{feff}'];
/// Linux passes no longer value to a program (`MAX_ARG_STRLEN`). It also bounds expansion.
const VALUE_BYTES_MAX: usize = 128 * 1_024;
/// Bounds the memory that one file can take.
const VARIABLES_MAX: usize = 1_024;

/// Values by their names.
pub type Variables = BTreeMap<String, String>;

/// What is wrong with a file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {fault}")]
pub struct SyntaxError {
    line: usize,
    fault: Fault,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error("does not have the form NAME=VALUE")]
    Form,
    #[error("has no value; to take one from your shell, use --env NAME")]
    Bare,
    #[error("opens a quotation mark that is not closed")]
    Unclosed,
    #[error("continues after its closing quotation mark")]
    Trailing,
    #[error("has curly quotation marks; use straight ones")]
    Curly,
    #[error("uses a variable that no earlier line sets; single quotes keep a $ as it is")]
    Unset,
    #[error("needs a shell to run a command; single quotes keep a $ as it is")]
    Command,
    #[error("has a zero byte")]
    Zero,
    #[error("exceeds the limit of {VARIABLES_MAX} variables or {VALUE_BYTES_MAX} bytes in one")]
    Limit,
}

/// Returns whether a variable can have this name.
#[must_use]
pub fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

/// The variables that every command which serves peers gets. They describe the user, the home and the
/// host, and launchers such as `npx` and `docker` need them.
pub const BASE: [&str; 12] = [
    "HOME",
    "HOMING_HOME",
    "HOMING_SOCKET",
    "LANG",
    "LC_ALL",
    "LOGNAME",
    "PATH",
    "SHELL",
    "TMPDIR",
    "TZ",
    "USER",
    "XDG_RUNTIME_DIR",
];

/// Lists this process's variables, except those that are not UTF-8.
pub fn of_process() -> impl Iterator<Item = (String, String)> {
    let all = std::env::vars_os();
    all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
}

/// Adds the variables in `text` to `variables`, to which its values may refer.
pub fn parse(text: &str, variables: &mut Variables) -> Result<(), SyntaxError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut rest = text.as_str();
    loop {
        rest = rest.trim_start_matches(|c: char| c == '\n' || BLANKS.contains(&c));
        if rest.is_empty() {
            return Ok(());
        }
        let before = &text[..text.len() - rest.len()];
        rest = statement(rest, variables)
            .map_err(|fault| SyntaxError { line: before.split('\n').count(), fault })?;
    }
}

/// Reads a comment or an assignment, and returns the text after it.
fn statement<'a>(text: &'a str, variables: &mut Variables) -> Result<&'a str, Fault> {
    if is_without_effect(first_line(text).0, variables) {
        return Ok(first_line(text).1);
    }
    if is_name(first_line(text).0.trim_end()) {
        return Err(Fault::Bare);
    }
    let (name, rest) = text.split_once('=').ok_or(Fault::Form)?;
    let name = name.strip_prefix("export").filter(|it| it.starts_with(BLANKS)).unwrap_or(name);
    let name = Some(name.trim_matches(BLANKS)).filter(|it| is_name(it)).ok_or(Fault::Form)?;
    let start = rest.trim_start_matches(BLANKS);
    let (value, rest) = match start.chars().next() {
        Some('"' | '\'') => quoted(start, variables)?,
        Some('“' | '‘' | '„') => return Err(Fault::Curly),
        _ => unquoted(rest, variables)?,
    };
    if value.contains('\0') {
        return Err(Fault::Zero);
    }
    variables.insert(name.to_owned(), value);
    if variables.len() > VARIABLES_MAX { Err(Fault::Limit) } else { Ok(rest) }
}

/// Returns whether a line is a comment, or only makes a shell export what the file sets.
fn is_without_effect(line: &str, known: &Variables) -> bool {
    let code = line.split('#').next().unwrap_or_default().trim_end().trim_end_matches(';');
    let is_option = |word: &&str| is_name(word.trim_start_matches(['-', '+']));
    match code.split_whitespace().collect::<Vec<_>>().as_slice() {
        [] => true,
        ["set", all @ ..] if !all.is_empty() => {
            all[0].starts_with(['-', '+']) && all.iter().all(is_option)
        }
        ["export", names @ ..] => names.iter().all(|name| known.contains_key(*name)),
        _ => false,
    }
}

fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn unquoted<'a>(text: &'a str, known: &Variables) -> Result<(String, &'a str), Fault> {
    let (line, after) = first_line(text);
    let comment = line.match_indices('#').find(|(at, _)| line[..*at].ends_with(BLANKS));
    let mut rest = line[..comment.map_or(line.len(), |(at, _)| at)].trim_matches(BLANKS);
    let mut value = String::new();
    while let Some((before, reference)) = rest.split_once('$') {
        value.push_str(before);
        rest = expand(reference, known, &mut value)?;
    }
    Ok((value + rest, after))
}

/// Reads quoted parts, which may be joined as in a shell's `'it'\''s'`.
fn quoted<'a>(mut rest: &'a str, known: &Variables) -> Result<(String, &'a str), Fault> {
    let mut value = String::new();
    loop {
        if let Some(inside) = rest.strip_prefix('"') {
            rest = double_quoted(inside, known, &mut value)?;
        } else if let Some(inside) = rest.strip_prefix('\'') {
            let (part, after) = inside.split_once('\'').ok_or(Fault::Unclosed)?;
            value.push_str(part);
            rest = after;
        } else if let Some(after) = rest.strip_prefix("\\'") {
            value.push('\'');
            rest = after;
        } else {
            let (line, after) = first_line(rest);
            let line = line.trim_start_matches(';').trim_start_matches(BLANKS);
            let is_over = line.is_empty() || line.starts_with('#');
            return if is_over { Ok((value, after)) } else { Err(Fault::Trailing) };
        }
    }
}

fn double_quoted<'a>(
    text: &'a str,
    known: &Variables,
    value: &mut String,
) -> Result<&'a str, Fault> {
    let mut rest = text.chars();
    loop {
        match rest.next().ok_or(Fault::Unclosed)? {
            '"' => return Ok(rest.as_str()),
            '$' => rest = expand(rest.as_str(), known, value)?.chars(),
            '\\' => match rest.next().ok_or(Fault::Unclosed)? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c @ ('"' | '\\' | '$') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

/// Takes the text after a `$`, adds what that stands for to `value`, and returns the rest.
fn expand<'a>(text: &'a str, known: &Variables, value: &mut String) -> Result<&'a str, Fault> {
    let lookup = |name: &str| known.get(name).map(String::as_str);
    let braced = text.strip_prefix('{').and_then(|it| it.split_once('}'));
    let (found, rest) = if let Some((inside, rest)) = braced.filter(|it| !it.0.contains('\n')) {
        let found = match inside.split_once(":-") {
            Some((name, default)) => lookup(name).filter(|it| !it.is_empty()).unwrap_or(default),
            None => lookup(inside).ok_or(Fault::Unset)?,
        };
        (found, rest)
    } else if value.is_empty() && text.starts_with('(') {
        return Err(Fault::Command);
    } else {
        let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        lookup(&text[..text.len() - rest.len()]).map_or(("$", text), |found| (found, rest))
    };
    value.push_str(found);
    if value.len() > VALUE_BYTES_MAX { Err(Fault::Limit) } else { Ok(rest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, SyntaxError> {
        let mut variables = Variables::from([("HOME".to_owned(), "/srv/me".to_owned())]);
        parse(text, &mut variables).map(|()| variables["A"].clone())
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        for (text, value) in [
            ("\u{feff}# it's a key\r\n\r\n  export A = two words  # why\r\n", "two words"),
            ("set -a # all\nset -euo pipefail;\nA=1\nexport A HOME\nset +o allexport", "1"),
            ("A=first\rA=a#b==", "a#b=="),
            ("A= # none\nexported=1", ""),
            ("A=pa$$w0rd$x\\n'", "pa$$w0rd$x\\n'"),
            ("A={\"a\": 1}", "{\"a\": 1}"),
            ("A='$HOME # \\n it'\\''s' # why", "$HOME # \\n it's"),
            ("A=\"1\\n2\r\n\\\"3\\\" \\$HOME \\d\";", "1\n2\n\"3\" $HOME \\d"),
            ("B=$HOME/b\nA=\"${B}/${C:-c}\"", "/srv/me/b/c"),
        ] {
            assert_eq!(read(text).unwrap(), value, "{text}");
        }
    }

    #[test]
    fn a_line_that_could_be_misread_is_refused_by_its_number() {
        for (line, fault) in [
            ("API_KEY", Fault::Bare),
            ("set -a; A=b", Fault::Form),
            ("export UNSET", Fault::Form),
            ("A: b=", Fault::Form),
            ("A=\"b", Fault::Unclosed),
            ("A='b' c", Fault::Trailing),
            ("A=“b”", Fault::Curly),
            ("A=${B}", Fault::Unset),
            ("A=$(cat key)", Fault::Command),
            ("A=\0", Fault::Zero),
        ] {
            assert_eq!(read(&format!("# keys\n{line}\nZ=1")), Err(SyntaxError { line: 2, fault }));
        }
        assert_eq!(
            read(&format!("A=a\n{}", "A=$A$A\n".repeat(64))).unwrap_err().fault,
            Fault::Limit
        );
    }
}
