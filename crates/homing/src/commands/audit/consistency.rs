//! `homing audit consistency`: creates and checks proofs that a log has only been appended to.

use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::audit::AuditConsistency;
use homing_api::{ApiError, Code, Schema};
use homing_core::audit::{Checkpoint, ConsistencyProof, NoteKey};

use super::{broken, input, read_error, reader};
use crate::commands::Outcome;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ConsistencyArgs {
    /// The earlier checkpoint: a file or, when creating a proof, just its size
    old: String,
    /// Check this proof instead of creating one (- for standard input)
    #[arg(long, value_name = "FILE", requires = "key")]
    check: Option<PathBuf>,
    /// The log's public key, from the `key` file of an export
    #[arg(long, value_name = "VKEY", requires = "check")]
    key: Option<NoteKey>,
}

pub(super) fn run(session: &Session, args: &ConsistencyArgs) -> Outcome {
    let (proof, key, earlier) = match (&args.check, &args.key) {
        (Some(file), Some(key)) => {
            let proof = ConsistencyProof::parse(&input::text(file)?);
            let proof = proof.map_err(|error| ApiError::new(Code::Usage, error.to_string()))?;
            (proof, key.clone(), Some(read_checkpoint(&args.old, key)?))
        }
        _ => create(session, &args.old)?,
    };

    let head = Checkpoint::verify(&proof.checkpoint, &key).map_err(|e| broken(e.to_string()))?;
    let (old, size) = (proof.consistency.old, head.size);
    if let Some(earlier) = earlier {
        if earlier.size != old {
            let text = format!("the proof starts at size {old}, not {}", earlier.size);
            return Err(ApiError::new(Code::Usage, text));
        }
        if !proof.consistency.proves(&earlier, &head) {
            return Err(broken(format!("the log is not consistent with {}", args.old)));
        }
    }

    let view = AuditConsistency { schema: Schema::new(), old, size, proof: proof.to_string() };
    let text = || match args.check {
        Some(_) => format!("consistent: the log grew from {old} to {size} entries\n"),
        None => view.proof.clone(),
    };
    session.finish(&view, || vec![size.to_string()], text)
}

fn create(
    session: &Session,
    old: &str,
) -> Result<(ConsistencyProof, NoteKey, Option<Checkpoint>), ApiError> {
    let mut reader = reader(session)?;
    let (key, size) = (reader.key().clone(), reader.size());
    let (old, earlier) = match old.parse() {
        Ok(old) => (old, None),
        Err(_) => read_checkpoint(old, &key).map(|earlier| (earlier.size, Some(earlier)))?,
    };
    if earlier.is_some() && old > size {
        return Err(broken(format!("the log was truncated from {old} to {size} entries")));
    }
    let consistency = reader.consistency(old, size).map_err(|error| read_error(&error))?;
    let (checkpoint, ..) =
        reader.checkpoint_with(size.saturating_sub(1)).map_err(|e| read_error(&e))?;
    Ok((ConsistencyProof { consistency, checkpoint }, key, earlier))
}

fn read_checkpoint(file: &str, key: &NoteKey) -> Result<Checkpoint, ApiError> {
    Checkpoint::verify(&input::checkpoint(Path::new(file))?, key).map_err(|error| {
        ApiError::new(Code::Usage, format!("{file} is not a checkpoint of this log"))
            .why(error.to_string())
    })
}
