//! What the `expose` commands check and say about `--header-file`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use homing_api::exposures::{HeaderFileView, Spender};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_os::text_file;

use crate::session::Session;

/// The spenders that text output names. `--json` has them all.
const SPENDERS_SHOWN_MAX: usize = 20;

/// Refuses a path that the daemon could not read headers from.
pub(super) fn check(path: &Path) -> Result<(), ApiError> {
    let wrong = |why: &str| {
        ApiError::new(Code::Usage, "--header-file needs the path of a file")
            .why(why)
            .hint("save the headers in a file, one Name: value a line")
    };
    // An error about a missing file would repeat the secret.
    if path.to_string_lossy().contains(": ") && !path.exists() {
        return Err(wrong("this looks like a header"));
    }
    if path.as_os_str() == "-" || text_file::is_descriptor(path) {
        return Err(wrong("the daemon reads it for each request, so it cannot be a pipe"));
    }
    if !std::path::absolute(path).is_ok_and(|path| path.to_str().is_some()) {
        return Err(wrong("it has no absolute path in UTF-8"));
    }
    Ok(())
}

/// Returns the lines that name the file and those who can spend with it.
pub(super) fn text(file: &HeaderFileView) -> String {
    let spenders = spenders(file.spenders.as_deref().unwrap_or_default()).join("\n              ");
    format!("  headers:    from {}\n  can spend:  {spenders}\n", file.path.display())
}

/// Points out a secret that is open to more than its owner may expect.
pub(super) fn warn(session: &Session, file: &HeaderFileView) {
    if file.spenders.iter().flatten().any(|it| it.limits.is_empty()) {
        session.out.advise(&format!(
            "note: a caller with no limits can do all that the key allows; see \
             {HOMING} fleet policy --help, or {HOMING} approve --help"
        ));
    }
    warn_if_readable(session, "header", &file.path);
}

/// Warns of a file of keys that is not private.
pub(super) fn warn_if_readable(session: &Session, kind: &str, path: &Path) {
    if path.metadata().is_ok_and(|facts| facts.permissions().mode() & 0o004 != 0) {
        session.out.advise(&format!(
            "warning: the {kind} file is readable by all users; run: chmod 600 {}",
            shell_path(path)
        ));
    }
}

/// Returns the notes below a service in `expose list`.
pub(super) fn notes(file: &HeaderFileView) -> Vec<String> {
    let state = match &file.error {
        Some(error) => format!("{error}: {}", error.why.as_deref().unwrap_or_default()),
        None => format!("adds the headers in {}", file.path.display()),
    };
    let spenders = spenders(file.spenders.as_deref().unwrap_or_default())
        .into_iter()
        .map(|who| format!("can spend: {who}"));
    std::iter::once(state).chain(spenders).collect()
}

pub(super) fn spenders(all: &[Spender]) -> Vec<String> {
    let describe = |Spender { who, rule, limits, .. }: &Spender| {
        let limits = if limits.is_empty() { "no limits".to_owned() } else { limits.join(" | ") };
        format!("{who} ({rule}: {limits})")
    };
    let mut lines: Vec<_> = all.iter().take(SPENDERS_SHOWN_MAX).map(describe).collect();
    if all.is_empty() {
        lines.push("no peer, until a grant or a fleet's policy allows one".to_owned());
    } else if all.len() > lines.len() {
        lines.push(format!("{} more, which --json lists", all.len() - lines.len()));
    }
    lines
}
