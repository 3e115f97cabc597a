//! `homing attest sign`, and the software statement for `homing attest --software`.

use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use homing_api::{ApiError, Code};
use homing_attest::software::{Software, build_digest};
use homing_os::text_file;
use serde_json::json;

use crate::commands::card::save;
use crate::commands::{Outcome, key};
use crate::session::{Session, api_error};

const FILE_BYTES_MAX: u64 = 4_096;

/// Sign a software statement: a claim about a build, without hardware evidence
#[derive(Debug, Args)]
#[command(after_help = help_text!("attest-sign"))]
pub(super) struct SignArgs {
    /// The executable that the daemon will run [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Digest of the container image: sha256:HEX
    #[arg(long, value_name = "DIGEST", value_parser = image_digest)]
    image: Option<[u8; 32]>,
    /// Where to save the statement
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

/// Parses a digest, also as part of a reference such as `example.com/app@sha256:…`.
fn image_digest(text: &str) -> Result<[u8; 32], &'static str> {
    let digits = text.rsplit_once("sha256:").map_or(text, |(_, digits)| digits);
    let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).unwrap_or_default();
    bytes.try_into().map_err(|_| "expected sha256: and 64 hexadecimal digits")
}

pub(super) async fn sign(session: &Session, args: &SignArgs) -> Outcome {
    let signed = signed(session, args.binary.as_deref(), args.image).await?;
    save(&args.to, (BASE64.encode(&signed) + "\n").as_bytes())?;
    let claims = [Software::verify(&signed).expect("just signed").claims()];
    let file = args.to.display().to_string();
    let view = json!({"schema": "homing.software_statement/v1", "file": file, "claims": claims});
    session.finish(
        &view,
        || vec![file.clone()],
        || {
            format!(
                "{}on each agent: homing attest --software {file}\n",
                super::view::measurements(&claims)
            )
        },
    )
}

/// Reads a statement from a file, or signs one with this agent's key. Returns it in base64.
pub(super) async fn statement(session: &Session, file: Option<&Path>) -> Result<String, ApiError> {
    match file {
        Some(file) => Ok(text_file::read(file, FILE_BYTES_MAX)
            .map_err(api_error)?
            .split_whitespace()
            .collect()),
        None => Ok(BASE64.encode(&signed(session, None, None).await?)),
    }
}

async fn signed(
    session: &Session,
    binary: Option<&Path>,
    image: Option<[u8; 32]>,
) -> Result<Vec<u8>, ApiError> {
    let build = build_digest(binary).map_err(|e| {
        ApiError::new(Code::NotFound, "cannot read the executable").why(e.to_string())
    })?;
    Ok(Software::sign(&key::own(session).await?, build, image))
}
