//! Tells names and words that may hold a secret from those that plainly do not.

/// A part of a name that ends in one of these marks a credential: `API_KEY`, `exaApiKey`.
const SECRET_ENDINGS: [&str; 16] = [
    "authentication",
    "creds",
    "cred",
    "passcode",
    "key",
    "keys",
    "token",
    "secret",
    "password",
    "passwd",
    "passphrase",
    "credential",
    "credentials",
    "authorization",
    "cookie",
    "signature",
];
/// These do so only as a whole part, because ordinary words end in them too.
const SECRET_PARTS: [&str; 10] =
    ["auth", "bearer", "dsn", "jwt", "pass", "pat", "pw", "pwd", "sig", "sk"];
/// A name that ends in one of these says which thing or setting is meant, and grants nothing.
const IDENTIFIER_ENDINGS: [&str; 18] = [
    "id",
    "ref",
    "name",
    "project",
    "org",
    "organization",
    "account",
    "tenant",
    "workspace",
    "model",
    "tools",
    "version",
    "accept",
    "type",
    "agent",
    "beta",
    "referer",
    "title",
];
/// Database clients, `sshpass` and LDAP's tools take a password after one of these.
const PASSWORD_FLAGS: [&str; 5] = ["-p", "-P", "-a", "-k", "-w"];
/// Words with a digit, such as `context7` or `postgres16`, are shorter than this.
const MIXED_RUN_BYTES_MIN: usize = 12;
/// Words of any kind are shorter than this.
const RUN_BYTES_MIN: usize = 20;

/// Returns whether a variable, flag, header or parameter of this name usually holds a credential.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|part| {
        SECRET_PARTS.contains(&part) || SECRET_ENDINGS.iter().any(|it| part.ends_with(it))
    })
}

/// Returns whether a variable looks like a credential, or like a URL with a password.
#[must_use]
pub fn is_secret(name: &str, value: &str) -> bool {
    let has_password = || url::Url::parse(value).is_ok_and(|url| url.password().is_some());
    (is_secret_name(name) && !is_path(value) && !is_switch(value)) || has_password()
}

/// Returns whether a header or parameter holds a credential, which no answer may repeat. Other
/// values, such as a project's name, belong in a server's answers.
#[must_use]
pub fn is_credential(name: &str, value: &str) -> bool {
    // Punctuation can split a key into runs that are too short to look generated.
    let kinds = [char::is_uppercase, char::is_lowercase, char::is_numeric];
    let is_mixed =
        value.len() >= MIXED_RUN_BYTES_MIN && kinds.into_iter().all(|it| value.contains(it));
    let is_session = name.to_ascii_lowercase().contains("session");
    is_secret(name, value)
        || is_secret_name(name)
        || ((is_random(value) || is_mixed) && (is_session || !is_identifier_name(name)))
}

pub(super) fn is_identifier_name(name: &str) -> bool {
    IDENTIFIER_ENDINGS.iter().any(|it| name.to_ascii_lowercase().ends_with(it))
}

/// Returns whether the text could name a flag or a variable.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && consists_of(text, "-_.")
}

/// Returns whether the text is a host, with a port if it has a colon.
pub(super) fn is_host(text: &str) -> bool {
    let port = text.rsplit(']').next().and_then(|it| it.split_once(':')).map_or("", |it| it.1);
    consists_of(text, "-_.:[]%") && port.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) fn is_switch(value: &str) -> bool {
    ["", "0", "1", "true", "false", "require", "disable"]
        .iter()
        .any(|it| value.eq_ignore_ascii_case(it))
}

/// Returns whether the text is a file's path. A key in Base64 can begin with a slash too.
pub(super) fn is_path(text: &str) -> bool {
    let below = ["/", "./", "../", "~/"].iter().find_map(|start| text.strip_prefix(start));
    let first = below.and_then(|it| it.split('/').next());
    first.is_some_and(|it| !is_random(it)) && !text.contains(['=', '\n']) && !text.contains(" -")
}

/// Returns whether the text looks generated.
pub(super) fn is_random(text: &str) -> bool {
    let is_generated = |run: &str| {
        let has_digit = run.bytes().any(|byte| byte.is_ascii_digit());
        run.len() >= if has_digit { MIXED_RUN_BYTES_MIN } else { RUN_BYTES_MIN }
    };
    let mut runs = text.split(|c: char| !c.is_ascii_alphanumeric());
    text.starts_with("sk-") || runs.any(|run| is_generated(run) && run != "modelcontextprotocol")
}

/// Returns whether an argument is a flag, a path, a file, a package, a small number or plain words.
pub(super) fn is_plain(word: &str) -> bool {
    if is_path(word) || word.parse::<u16>().is_ok() || word.parse::<std::net::IpAddr>().is_ok() {
        return true;
    }
    if let Some((package, version)) = word.rsplit_once(['@', ':']).filter(|it| !it.0.is_empty())
        && is_version(version)
    {
        return is_plain(package);
    }
    if !consists_of(word, "-_./@,") || is_random(word) {
        return false;
    }
    let is_ending = |it: &str| it.len() <= 6 && it.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_file = word.rsplit_once('.').is_some_and(|(_, ending)| is_ending(ending));
    let is_flag = word.starts_with("--") || (word.starts_with('-') && word.len() <= 3);
    let is_variable =
        word.contains('_') && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let is_package = word.starts_with('@')
        || word.starts_with("python")
        || word.contains("mcp-")
        || word.ends_with("-mcp");
    let is_words = !word.contains(|c: char| c.is_numeric() || c.is_uppercase());
    is_file || is_flag || is_variable || ((is_package || is_words) && !is_secret_name(word))
}

fn is_version(text: &str) -> bool {
    let is_number = |part: &str| part.parse::<u16>().is_ok();
    text == "latest"
        || (text.contains('.') && text.trim_start_matches('v').split('.').all(is_number))
}

/// Returns whether plain words stand where passwords often do: `-p word`, `-pword`, `password word`.
pub(super) fn may_be_password(previous: &str, word: &str) -> bool {
    let is_words = |it: &str| it.chars().all(|c| c.is_lowercase() || "-_".contains(c));
    let is_placed = if word.starts_with('-') {
        word.starts_with("-p") && word.len() > "-prefix".len()
    } else {
        PASSWORD_FLAGS.contains(&previous) || SECRET_ENDINGS.contains(&previous)
    };
    is_placed && is_words(word) && !word.contains("mcp")
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || punctuation.contains(c))
}
