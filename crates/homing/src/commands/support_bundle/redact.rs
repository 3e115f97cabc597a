//! Removes secrets from reports and log lines. It goes by their shape, because an old log or an
//! error message can quote a secret that the settings no longer have. When in doubt, it removes.

use homing_api::shown::{self, HIDDEN, Reader};
use serde_json::Value;

/// Everything after one of these is removed: a command, its output, or a credential.
const MARKERS: [&str; 11] = [
    "-- ",
    "--\t",
    "stderr: ",
    "stdout: ",
    "homing: ",
    "password=",
    "password =",
    "token=",
    "secret=",
    "bearer ",
    "authorization: ",
];
/// A setting with one of these in its key has no value in the bundle.
const SECRET_SETTINGS: [&str; 5] = ["header", "token", "password", "secret", "network_key"];
/// The length of a node ID. Tokens and relay passes are longer.
const WORD_BYTES_MAX: usize = 64;

/// Redacts every string in a report.
pub(super) fn json(value: Value) -> Value {
    match value {
        Value::String(string) => text(&string).into(),
        Value::Array(items) => items.into_iter().map(json).collect(),
        Value::Object(fields) => {
            let key = fields.get("key").and_then(Value::as_str).unwrap_or_default().to_owned();
            let field = |(name, value): (String, Value)| {
                let value = match name.as_str() {
                    "argv" => HIDDEN.into(),
                    "value" => setting(&key, value),
                    _ => json(value),
                };
                (name, value)
            };
            Value::Object(fields.into_iter().map(field).collect())
        }
        other => other,
    }
}

fn setting(key: &str, value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(|item| setting(key, item)).collect(),
        Value::String(_) if SECRET_SETTINGS.iter().any(|word| key.contains(word)) => HIDDEN.into(),
        // A bundle is for other people, who may see less of a declaration than its owner.
        Value::String(value) => {
            text(&homing_home::config::shown::text(key, &value, Reader::Others)).into()
        }
        other => json(other),
    }
}

/// Redacts one message, value or line.
pub(super) fn text(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let cut = MARKERS.iter().filter_map(|marker| Some(lower.find(marker)? + marker.len())).min();
    let mut shown = String::new();
    let ends_word = |c: char| c.is_whitespace() || c == '"';
    for piece in text[..cut.unwrap_or(text.len())].split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word);
        // A password with a space in it continues in the next words.
        let Some(safe) = without_credentials(word) else { return shown + HIDDEN };
        shown.push_str(&without_tokens(&safe));
        shown.push_str(&piece[word.len()..]);
    }
    if cut.is_some() { shown + HIDDEN } else { shown }
}

/// Reduces a URL to its scheme, host and port. Returns `None` if those cannot be told from the rest.
fn without_credentials(word: &str) -> Option<String> {
    let Some((scheme, rest)) = word.split_once("://") else {
        // A proxy may be written without a scheme.
        let host = word.rsplit_once('@').map(|(_, host)| format!("{HIDDEN}@{host}"));
        return Some(host.unwrap_or_else(|| word.to_owned()));
    };
    let url = word.trim_end_matches([':', ',', ';', '.', ')', '\'', '`']);
    let safe = shown::url(url, Reader::Others);
    let is_unclear = safe == format!("{scheme}://{HIDDEN}")
        || rest.split_once('/').is_some_and(|it| it.1.contains('@'));
    (!is_unclear).then(|| safe + &word[url.len()..])
}

fn without_tokens(word: &str) -> String {
    let ends_run = |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_';
    let redacted = word.split_inclusive(ends_run).map(|piece| {
        let run = piece.trim_end_matches(ends_run);
        let is_token = run.to_ascii_lowercase().contains(homing_types::fleet::Token::PREFIX);
        let is_name = run.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        match is_token || (run.len() > WORD_BYTES_MAX && !is_name) {
            true => piece.replacen(run, HIDDEN, 1),
            false => piece.to_owned(),
        }
    });
    redacted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_and_their_surroundings_stay() {
        let id = "ab".repeat(32);
        let pass = format!("{id}.{}", "Xy-9".repeat(30));
        for (given, expected) in [
            ("at postgres://me:s3cret@db:5432/x?a=b now", "at postgres://…@db:5432/… now"),
            ("postgres://me:s3 cr et@db/x", "…"),
            ("postgres://me:12/s3cret@db/x", "…"),
            ("host=db Password='s3 cret'", "host=db Password=…"),
            ("HTTPS_PROXY me:s3cret@proxy:3128", "HTTPS_PROXY …@proxy:3128"),
            ("up{relay=\"https://[::1]:3340/s3cret\"} 1", "up{relay=\"https://[::1]:3340/…\"} 1"),
            ("tool=-- run --key s3cret\nmore", "tool=-- …"),
            ("bad token homingfleet1abc.", "bad token …."),
            (pass.as_str(), format!("{id}.…").as_str()),
        ] {
            assert_eq!(text(given), expected);
        }
    }
}
