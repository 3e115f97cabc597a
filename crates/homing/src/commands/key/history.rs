//! What this home knows of an identity's earlier keys, so that a new one follows them all.
//!
//! `issued/NODE_ID` holds the latest certificate that was signed here, which is public.

use std::io;
use std::path::PathBuf;

use homing_api::{ApiError, Code};
use homing_home::home::Home;
use homing_home::{identity_file, store};
use homing_os::clock;
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::root::Predecessor;
use homing_types::{Certificate, Generation, IdentityKey, Name, NodeId, RootKey, Wall};

use super::files;
use crate::output;

/// Combines the keys at hand with the home's stored record and its note.
pub(super) fn predecessor<'a>(
    home: &Home,
    id: NodeId,
    keys: impl IntoIterator<Item = &'a IdentityKey>,
) -> Result<Predecessor, ApiError> {
    let stored = store::peek_record(&home.database(), id).and_then(|it| it.certificate().cloned());
    let held = keys.into_iter().filter_map(|key| key.certificate().cloned());
    let mut latest = Predecessor::default();
    for certificate in
        held.chain(stored).chain(noted(home, id)?).filter(|it| it.root().node_id() == id)
    {
        if certificate.is_retirement() {
            return Err(ApiError::new(
                Code::Withdrawn,
                format!("{} has been retired", id.fmt_short()),
            )
            .why(format!(
                "its root signed that at {}, which cannot be undone",
                certificate.issued()
            ))
            .hint("use a new identity or another label"));
        }
        latest.generation = latest.generation.max(certificate.generation());
        latest.epoch = latest.epoch.max(certificate.epoch());
    }
    Ok(latest)
}

/// Warns of a label that may be mistyped, which would leave the intended agent's key in force.
pub(super) fn warn_if_new(label: Option<&Name>, predecessor: &Predecessor) {
    if let Some(label) = label.filter(|_| predecessor.generation == Generation::ROOT) {
        output::inform(&format!(
            "warning: no earlier key of the label {label} is known here; compare the address, \
             because a mistyped label means another agent"
        ));
    }
}

/// Issues a working key. It is noted before anyone can use it, so that no theft is forgotten.
pub(super) fn issue(
    home: &Home,
    root: &RootKey,
    predecessor: Predecessor,
) -> Result<IdentityKey, ApiError> {
    let (now, latest) = (clock::wall(), Wall(predecessor.generation.max(predecessor.epoch).0));
    if latest > now.after(CLOCK_SKEW_MAX) {
        output::inform(&format!(
            "warning: the previous key is dated {latest}, and peers refuse the new one before then; \
             check this machine's clock"
        ));
    }
    let key = root.issue(now, identity_file::random_seed(), predecessor).map_err(wrong_clock)?;
    note(home, key.certificate().expect("a working key has a certificate"));
    Ok(key)
}

pub(super) fn wrong_clock(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Usage, "cannot sign the certificate")
        .why(error.to_string())
        .hint("check this machine's clock")
}

/// Keeps a certificate. A provisioning job may have no writable home, so a failure only warns.
pub(super) fn note(home: &Home, certificate: &Certificate) {
    let path = path_of(home, certificate.root().node_id());
    let write = || {
        home.ensure().map_err(io::Error::other)?;
        std::fs::create_dir_all(path.parent().unwrap_or(home.dir()))?;
        files::draft(&path, certificate.bytes())?.persist(&path)?;
        files::sync(&path)
    };
    if let Err(error) = write() {
        output::inform(&format!(
            "warning: cannot note the certificate in {}: {error}",
            path.display()
        ));
    }
}

fn noted(home: &Home, id: NodeId) -> Result<Option<Certificate>, ApiError> {
    let path = path_of(home, id);
    let why = match std::fs::read(&path).map(|bytes| Certificate::verify(&bytes)) {
        Ok(Ok(certificate)) => return Ok(Some(certificate)),
        Err(_) if !path.exists() => return Ok(None),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Err(ApiError::new(Code::IdentityInvalid, format!("cannot read {}", path.display()))
        .why(why)
        .hint("remove it; if a key of this identity was ever stolen, add --epoch"))
}

fn path_of(home: &Home, id: NodeId) -> PathBuf {
    home.dir().join("issued").join(id.to_string())
}
