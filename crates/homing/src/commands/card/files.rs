//! Reads and writes card and record files, and describes the resulting errors.

use std::io::{self, Read, Write};
use std::path::Path;

use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_registry::cards::CardError;
use homing_registry::limits::CARD_BYTES_MAX;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::commands::{OK, Outcome};
use crate::{json, output};

/// The output `homing.card_file/v1`.
#[derive(Debug, Serialize)]
pub(super) struct CardFile {
    schema: &'static str,
    pub(super) file: String,
    sha256: String,
}

impl CardFile {
    pub(super) fn of(file: &Path, bytes: &[u8]) -> Self {
        let file = file.display().to_string();
        Self { schema: "homing.card_file/v1", file, sha256: hex(&Sha256::digest(bytes)) }
    }
}

/// Reads a file, or standard input for `-`, up to one byte past the size limit for cards.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, ApiError> {
    read_up_to(file, CARD_BYTES_MAX)
}

/// Reads a file, or standard input for `-`, up to one byte past `bytes_max`.
pub(crate) fn read_up_to(file: &Path, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
    let failed = |e: io::Error| {
        let code = if e.kind() == io::ErrorKind::NotFound { Code::NotFound } else { Code::Usage };
        ApiError::new(code, format!("cannot read {}", file.display())).why(e.to_string())
    };
    let mut bytes = Vec::new();
    let limit = bytes_max as u64 + 1;
    if file == Path::new("-") {
        io::stdin().take(limit).read_to_end(&mut bytes).map_err(failed)?;
    } else {
        let opened = std::fs::File::open(file).map_err(failed)?;
        opened.take(limit).read_to_end(&mut bytes).map_err(failed)?;
    }
    Ok(bytes)
}

/// Reads a card as plain UTF-8 JSON, accepting other encodings, comments and trailing commas.
pub(super) fn read_card(file: &Path) -> Result<Vec<u8>, ApiError> {
    normalize(file, &read(file)?)
}

/// Like [`read_card`], but warns if the card was converted, because that changes its digest.
pub(crate) fn read_text(file: &Path) -> Result<Vec<u8>, ApiError> {
    let bytes = read(file)?;
    let card = normalize(file, &bytes)?;
    if card != bytes {
        let file = shell_path(file);
        output::inform(&format!(
            "note: {file} was converted to plain UTF-8 JSON; serve the output of:\n  {HOMING} card \
             show - --raw < {file}"
        ));
    }
    Ok(card)
}

fn normalize(file: &Path, bytes: &[u8]) -> Result<Vec<u8>, ApiError> {
    if bytes.len() > CARD_BYTES_MAX {
        // Let the card parser reject the size; decoding a cut-off file gives a misleading error.
        return Ok(bytes.to_vec());
    }
    let text = json::decode(&file.display().to_string(), bytes)?;
    // The card parser also reports syntax errors.
    Ok(json::strip_comments(&text).unwrap_or(text).into_bytes())
}

/// Writes a file atomically.
pub(crate) fn save(file: &Path, bytes: &[u8]) -> Result<(), ApiError> {
    let temporary = file.with_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        let mut draft = std::fs::File::create(&temporary)?;
        draft.write_all(bytes)?;
        draft.sync_all()?;
        std::fs::rename(&temporary, file)
    };
    write().map_err(|e: io::Error| {
        std::fs::remove_file(&temporary).ok();
        write_error(file, &e)
    })
}

pub(crate) fn write_error(file: &Path, error: &io::Error) -> ApiError {
    let code = match error.kind() {
        io::ErrorKind::NotFound => Code::NotFound,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Code::DiskFull,
        _ => Code::PermissionDenied,
    };
    ApiError::new(code, format!("cannot write {}", file.display())).why(error.to_string())
}

pub(super) fn print_raw(bytes: &[u8]) -> Outcome {
    output::print_bytes(bytes);
    Ok(OK)
}

pub(super) fn invalid_card(what: &str, error: &CardError) -> ApiError {
    let what = if what == "-" { "standard input" } else { what };
    ApiError::new(Code::Usage, format!("{what} is not a valid agent card")).why(error.to_string())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}
