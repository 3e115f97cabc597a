//! `homing ref delegate` and `homing publish --delegation`: publishing on an owner's behalf.
//!
//! A delegation file holds one reference's secret key and binding. Its holder can update only that
//! reference, until the owner withdraws it. The file is written with mode 0600 and never printed.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use data_encoding::BASE64;
use homing_api::agent::Done;
use homing_api::hint::shell_path;
use homing_api::references::ResolveReference;
use homing_api::{ApiError, Code, HOMING};
use homing_core::references::limits::LIFETIME_LASTING;
use homing_os::{clock, text_file};
use homing_types::ipns::{IpnsContent, IpnsError, Trail, validity_text};
use homing_types::limits::{IPNS_VALUE_BYTES_MAX, REFERENCE_LIFETIME_MAX};
use homing_types::reference::{SignedBinding, content_path};
use homing_types::{IdentityKey, IpnsName, IpnsRecord, NodeId, Now, Reference, ReferenceName};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Outcome, key};
use crate::session::{Session, api_error};

const SCHEMA: &str = "homing.delegation/v1";
/// The number of key generations to search; each withdrawal uses one.
const GENERATIONS_MAX: u32 = 4_096;
/// The maximum size of a delegation file.
const FILE_BYTES_MAX: u64 = 4_096;
const TTL: Duration = Duration::from_secs(300);
const RESOLVE_TIMEOUT_MS: u64 = 10_000;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Delegation {
    schema: String,
    owner: NodeId,
    name: ReferenceName,
    /// The owner's signed binding of the name to this key, in base64.
    binding: String,
    /// The secret seed of the reference's key; base64.
    key: String,
}

/// The JSON result of `ref delegate`.
#[derive(Serialize)]
struct DelegationResult {
    schema: &'static str,
    reference: String,
    ipns: String,
    file: String,
}

/// Writes a delegation file for one of this agent's references.
pub(super) async fn delegate(session: &Session, name: &str, to: &Path) -> Outcome {
    let known = session.client()?.export_reference(name).await?;
    let (owner, reference) = (key::own(session).await?, parse(name)?);

    // Each withdrawal gives the reference a new key. The present one is found by its IPNS name.
    let key = (0..GENERATIONS_MAX)
        .map(|generation| reference.derive_key(&owner, generation))
        .find(|key| IpnsName::of(key.public()).to_string() == known.ipns);
    let (key, binding) = key.zip(known.binding).ok_or_else(|| {
        ApiError::new(Code::Usage, format!("{name} is not one of this agent's references"))
            .hint(format!("{HOMING} ref list"))
    })?;

    let delegation = Delegation {
        schema: SCHEMA.to_owned(),
        owner: owner.node_id(),
        name: reference,
        binding,
        key: BASE64.encode(Zeroizing::new(key.to_secret_seed()).as_slice()),
    };
    let json = Zeroizing::new(serde_json::to_string_pretty(&delegation).expect("plain values"));
    write_new(to, json.as_bytes(), 0o600)?;

    let (file, reference) = (to.display().to_string(), name.to_owned());
    let schema = "homing.delegation_written/v1";
    let written = DelegationResult { schema, reference, ipns: known.ipns, file };
    let text = || {
        format!(
            "anyone with {0} can update {name} until you withdraw it\nto share it: {HOMING} send PEER --file {0}\n",
            shell_path(&written.file)
        )
    };
    session.finish(&written, || vec![written.file.clone()], text)
}

/// Publishes on the owner's behalf.
pub(super) async fn publish(
    session: &Session,
    file: &Path,
    name: &str,
    value: &str,
    times: (Option<Duration>, Option<Duration>),
) -> Outcome {
    let delegation = read(file)?;
    if delegation.name != parse(name)? {
        let message =
            format!("{} is a delegation for {}, not {name}", file.display(), delegation.name);
        return Err(ApiError::new(Code::Usage, message));
    }
    let value = content_path(value.trim())
        .map_err(|e| ApiError::new(Code::Usage, e.to_string()).hint("publish a CID or a path"))?;

    let (key, binding) = open(file, &delegation)?;
    let reference = format!("{}/{}", delegation.owner, delegation.name);
    let (sequence, trail) = next_place(session, &reference, &value).await?;
    let binding = current_binding(session, &reference, binding).await?;

    let (lifetime, ttl) = (times.0.unwrap_or(LIFETIME_LASTING), times.1.unwrap_or(TTL));
    if lifetime > REFERENCE_LIFETIME_MAX {
        return Err(ApiError::new(Code::Usage, "the lifetime must not exceed 366 days")
            .hint("use a shorter --lifetime and publish again before it expires"));
    }
    let ends = clock::wall().after(lifetime);
    let content =
        IpnsContent { value: value.into_bytes(), sequence, validity: validity_text(ends), ttl };
    let earlier = homing_api::words::count(trail.len(), "version");
    let record =
        content.sign_after(&key, times.0.is_none(), trail).map_err(|error| match error {
            IpnsError::TooLong { max, .. } if max != IPNS_VALUE_BYTES_MAX => ApiError::new(
                Code::LimitReached,
                format!("the owner has yet to log {earlier} of {name}"),
            )
            .why("each version lists those before it for the owner's history, and no more fit")
            .hint(format!("start the owner, and run there: homing ref renew {name}")),
            error => ApiError::new(Code::Usage, error.to_string()),
        })?;

    let signed = Reference { record, binding: Some(binding) };
    let changed = session.client()?.take_reference(&BASE64.encode(&signed.to_bytes())).await?;

    let done = Done::new(changed.changed);
    let until = homing_api::Stamp(ends);
    let text = || {
        let advice =
            times.0.map(|_| format!("unless the owner renews it, publish again before {until}\n"));
        format!(
            "{reference} points to {}, sequence {sequence}\n{}",
            signed.record.value_text(),
            advice.unwrap_or_default()
        )
    };
    session.finish(&done, || vec![signed.record.name().to_string()], text)
}

/// Replaces a delegation's binding if the owner's next working key has signed it again.
async fn current_binding(
    session: &Session,
    what: &str,
    given: SignedBinding,
) -> Result<SignedBinding, ApiError> {
    let known = session.client()?.export_reference(what).await.ok().and_then(|known| known.binding);
    let now = Now { mono: clock::since_boot(), wall: clock::wall() };
    let known = known
        .and_then(|text| SignedBinding::verify(&BASE64.decode(text.as_bytes()).ok()?, now).ok());
    match known.filter(|known| known.generation() > given.generation()) {
        Some(later) if later.key != given.key => Err(ApiError::new(
            Code::KeyReplaced,
            "the owner has replaced the key of this reference",
        )
        .hint(ask_owner(&given.name))),
        later => Ok(later.unwrap_or(given)),
    }
}

fn ask_owner(name: &ReferenceName) -> String {
    format!("ask the owner for a new delegation: homing ref delegate {name} --to delegation.json")
}

/// Returns the sequence and the trail of the next version. If the value is unchanged, so are they.
async fn next_place(session: &Session, what: &str, value: &str) -> Result<(u64, Trail), ApiError> {
    let request = ResolveReference { reference: what.to_owned(), timeout_ms: RESOLVE_TIMEOUT_MS };
    let newest = match session.client()?.resolve_reference(&request).await {
        Ok(newest) => newest,
        // An empty trail tells the owner that versions may be missing.
        Err(error) if matches!(error.code, Code::NotFound | Code::PeerOffline) => {
            return Ok((clock::wall().0, Trail::new()));
        }
        Err(error) => return Err(error),
    };

    let bytes = BASE64.decode(newest.record.as_bytes()).unwrap_or_default();
    let record =
        newest.ipns.parse().ok().and_then(|name| IpnsRecord::verify_expired(&bytes, &name).ok());
    let mut trail = record.and_then(|record| record.trail().cloned()).unwrap_or_default();
    if newest.value == value {
        return Ok((newest.sequence, trail));
    }
    trail.push((newest.sequence, newest.value));
    Ok(((newest.sequence + 1).max(clock::wall().0), trail))
}

fn parse(name: &str) -> Result<ReferenceName, ApiError> {
    name.trim().parse().map_err(|e: homing_types::reference::ReferenceNameError| {
        ApiError::new(Code::Usage, "invalid reference name").why(e.to_string())
    })
}

fn open(file: &Path, delegation: &Delegation) -> Result<(IdentityKey, SignedBinding), ApiError> {
    let broken = |why: String| {
        ApiError::new(Code::SignatureInvalid, format!("{} does not verify", file.display()))
            .why(why)
            .hint(ask_owner(&delegation.name))
    };
    let bytes = |text: &str| BASE64.decode(text.as_bytes()).map_err(|e| broken(e.to_string()));
    let seed = Zeroizing::new(bytes(&delegation.key)?);
    let seed: &[u8; 32] =
        seed.as_slice().try_into().map_err(|_| broken("the key is not 32 bytes long".into()))?;
    let key = IdentityKey::from_seed(*seed);
    let now = Now { mono: clock::since_boot(), wall: clock::wall() };
    let binding = SignedBinding::verify(&bytes(&delegation.binding)?, now)
        .map_err(|e| broken(e.to_string()))?;
    let about = (binding.owner.node_id(), &binding.name, binding.key);
    if about != (delegation.owner, &delegation.name, key.public()) {
        return Err(broken("the binding does not match the owner, name or key".into()));
    }
    Ok((key, binding))
}

fn read(file: &Path) -> Result<Delegation, ApiError> {
    let failed = |why: String| {
        ApiError::new(Code::Usage, format!("{} is not a delegation", file.display())).why(why)
    };
    let text = Zeroizing::new(text_file::read(file, FILE_BYTES_MAX).map_err(api_error)?);
    let delegation: Delegation = serde_json::from_str(&text).map_err(|e| failed(e.to_string()))?;
    match delegation.schema == SCHEMA {
        true => Ok(delegation),
        false => Err(failed(format!("its schema is not {SCHEMA}"))),
    }
}

/// Creates a file that must not exist yet, with `mode` less the umask.
pub(super) fn write_new(to: &Path, bytes: &[u8], mode: u32) -> Result<(), ApiError> {
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(to);
    file.and_then(|mut file| file.write_all(bytes)).map_err(|e| {
        ApiError::new(Code::Usage, format!("{} cannot be written", to.display()))
            .why(e.to_string())
            .hint("choose a new file in a writable directory")
    })
}
