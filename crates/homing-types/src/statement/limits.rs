//! Field 20 of a statement: the services that it covers only within limits.
//!
//! They are left out of field 7. A version that skips field 20, or cannot read it, therefore takes
//! them for services that were never granted.

use minicbor::{Decode, Encode};

use super::{Statement, StatementError, append_field};
use crate::limits::SERVICES_MAX;
use crate::permit::{CallLimits, GrantLimits};
use crate::{Service, cbor};

/// The size limit of the field, which leaves room for the rest of a usual statement.
const BYTES_MAX: usize = 512;

#[derive(Encode, Decode)]
#[cbor(map)]
struct Field {
    /// Encoded once more, so that a reader can tell whether it has skipped anything.
    #[cbor(n(20), with = "minicbor::bytes")]
    entries: Vec<u8>,
}

/// Checks the limits, and returns the statement without the services that they concern.
pub(super) fn hide(content: &Statement, limits: &GrantLimits) -> Result<Statement, StatementError> {
    if let Some(problem) = fault(content, limits) {
        return Err(StatementError::CallLimits(problem));
    }
    let mut visible = content.clone();
    if let Some(services) = &mut visible.services {
        services.retain(|service| !limits.contains_key(service));
    }
    Ok(visible)
}

fn fault(content: &Statement, limits: &GrantLimits) -> Option<String> {
    let (first, _) = limits.first_key_value()?;
    let Some(services) = &content.services else {
        return Some(format!(
            "a grant of all services cannot keep the limits on {first}; list the services, or \
             remove the limits"
        ));
    };
    if services.iter().any(|service| service.as_str() == Service::TUN) {
        return Some(format!(
            "tun reaches every port, so it cannot be granted with limits on {first}"
        ));
    }
    limits.iter().find_map(|(service, limits)| {
        let unlisted = (!services.contains(service)).then(|| format!("{service} is not granted"));
        service.limits_fault().or(unlisted).or_else(|| limits.filter.fault())
    })
}

/// Adds the field to an encoded statement, unless there are no limits.
pub(super) fn append(payload: &mut Vec<u8>, limits: &GrantLimits) -> Result<(), StatementError> {
    let entries = encode(limits);
    if entries.len() > BYTES_MAX {
        let what = "bytes in the tools, methods and paths";
        return Err(StatementError::Limit { what, len: entries.len(), max: BYTES_MAX });
    }
    if !limits.is_empty() {
        append_field(payload, &Field { entries });
    }
    Ok(())
}

fn encode(limits: &GrantLimits) -> Vec<u8> {
    cbor::encode(&limits.iter().collect::<Vec<_>>())
}

/// Reads the field and adds its services to the statement, unless any part of it is unknown.
pub(super) fn restore(content: &mut Statement, payload: &[u8]) -> Option<GrantLimits> {
    let Field { entries } = cbor::decode(payload, payload.len()).ok()?;
    let list: Vec<(Service, CallLimits)> = cbor::decode(&entries, BYTES_MAX).ok()?;
    let limits = GrantLimits::from_iter(list);
    let mut services = content.services.clone()?;
    services.extend(limits.keys().cloned());
    services.sort();
    services.dedup();
    let fits = services.len() <= SERVICES_MAX;
    let whole = Statement { services: Some(services), ..content.clone() };
    if !fits || encode(&limits) != entries || fault(&whole, &limits).is_some() {
        return None;
    }
    *content = whole;
    Some(limits)
}
