//! Asks the user to confirm a change.

use std::io::IsTerminal;

use homing_api::{ApiError, Code};

use crate::output;

/// Returns whether someone can see a question and answer it.
pub(super) fn is_possible() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks for confirmation, and fails if there is no terminal.
pub(super) fn confirm(question: &str) -> Result<(), ApiError> {
    if !is_possible() {
        return Err(ApiError::new(Code::Usage, "--yes is required in non-interactive use")
            .why("standard input or standard error is not a terminal"));
    }
    output::inform(&format!("{question} [y/N]"));
    let mut answer = String::new();
    let _ = std::io::stdin().read_line(&mut answer);
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(ApiError::new(Code::Interrupted, "nothing was changed")),
    }
}
