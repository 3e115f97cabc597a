//! User-facing errors about fleets.

use std::path::Path;

use homing_api::fleet_admin::FleetLosses;
use homing_api::{ApiError, Code, HOMING};
use homing_core::io::{FleetCause, FleetFailure};
use homing_types::fleet::{FleetError, MemberName, Reason};
use homing_types::{Name, NodeId};

/// Describes a failed command. `what` is its subject as the user typed it.
pub(crate) fn of_failure(me: NodeId, what: &str, failure: &FleetFailure) -> ApiError {
    let fleet = &failure.fleet;
    match &failure.cause {
        FleetCause::Unknown => unknown(Some(fleet.as_str())),
        FleetCause::NameInUse => {
            ApiError::new(Code::NameTaken, format!("this agent is in another fleet named {fleet}"))
                .why(format!("NAME.{fleet} would stand for the members of both"))
                .hint("to be in both, join from a second agent: homing --home DIR up --join TOKEN")
        }
        FleetCause::AmbiguousTag { tag, other } => {
            let message = format!("tag:{tag} is in two fleets, {fleet} and {other}");
            ApiError::new(Code::AmbiguousName, message)
                .hint(format!("name the fleet: tag:{tag}.{fleet} or tag:{tag}.{other}"))
        }
        FleetCause::Incomplete => incomplete(&format!("whether fleet {fleet} has {what}")),
        FleetCause::Own(error) => of_membership(me, fleet, error),
        FleetCause::Peer { error, .. } => {
            ApiError::new(Code::NotAMember, format!("{what} is not a member of fleet {fleet}"))
                .why(error.to_string())
                .hint(format!("{HOMING} fleet members {fleet}"))
        }
        FleetCause::Denied { service, reason, .. } => ApiError::new(
            Code::PolicyDenied,
            format!("fleet {fleet} does not allow this agent to use {service} on {what}"),
        )
        .why(reason.to_string())
        .hint(match reason {
            Reason::NotOffered => format!("on {what}, see what it offers: homing fleet offer"),
            _ => format!(
                "{HOMING} explain {what}/{service}; on the machine with the fleet key: homing \
                 fleet policy edit {fleet}"
            ),
        }),
    }
}

/// Describes a question that has no answer until the relay's list of members is complete.
#[must_use]
pub fn incomplete(question: &str) -> ApiError {
    ApiError::new(Code::PeerOffline, format!("cannot tell {question}"))
        .why("the fleet's relay is new or restored, and may not know the members that are off")
        .hint(
            "start those members; if none is missing, on the machine with the fleet key: homing \
             fleet relay complete",
        )
}

/// Describes a problem with this agent's own membership or invitation.
pub fn of_membership(me: NodeId, fleet: &Name, error: &FleetError) -> ApiError {
    use FleetError as E;
    let new_token = format!(
        "on the machine with the fleet key: homing fleet invite {fleet}; then here: {HOMING} fleet join TOKEN"
    );

    let (code, message, hint) = match error {
        E::InvitationExpired { .. } => (
            Code::InvitationInvalid,
            format!("the invitation to fleet {fleet} is no longer valid"),
            "on the machine with the fleet key: homing fleet extend TOKEN --window 30d; then retry"
                .to_owned(),
        ),
        E::Revoked { .. }
        | E::UsedUp { .. }
        | E::Closed { .. }
        | E::Outdated { .. }
        | E::Unauthorized { .. } => (
            Code::InvitationInvalid,
            format!("the invitation to fleet {fleet} is no longer valid"),
            new_token,
        ),
        E::Removed { .. } => (
            Code::NotAMember,
            format!("this agent was removed from fleet {fleet}"),
            format!("on the machine with the fleet key: homing fleet readmit {me} --fleet {fleet}"),
        ),
        E::NameNotAllowed { .. } | E::NameReserved { .. } => (
            Code::NameTaken,
            format!("this agent cannot use its name in fleet {fleet}"),
            format!("{HOMING} restart --hostname NAME --join TOKEN"),
        ),
        E::Uncounted => (
            Code::Timeout,
            format!("this agent has not been admitted to fleet {fleet} yet"),
            "start the agent that counts the invitation's uses; this agent keeps trying".to_owned(),
        ),
        E::FromTheFuture { .. } => (
            Code::InvitationInvalid,
            format!("the invitation to fleet {fleet} is not valid yet"),
            "set the clock with NTP: timedatectl set-ntp true; then retry".to_owned(),
        ),
        _ => (Code::NotAMember, format!("this agent is not a member of fleet {fleet}"), new_token),
    };

    // An invitation also looks expired to a clock that is wrong, so the reader is shown the clock.
    let why = match error {
        E::InvitationExpired { .. } => {
            format!("{error}, and this machine's clock says {}", homing_os::clock::wall())
        }
        _ => error.to_string(),
    };
    ApiError::new(code, message).why(why).hint(hint)
}

/// Rewords the refusal of an update, which the core reports like that of an invitation.
pub fn of_update(fleet: &Name, error: ApiError) -> ApiError {
    if error.code != Code::InvitationInvalid {
        return error;
    }
    let message = format!("fleet {fleet} does not accept the latest change in this update");
    ApiError { message, ..error }.hint(
        "if its key was revoked or replaced, import it on the machine with the fleet key, and add \
         --sign-again",
    )
}

/// Describes a join that the fleet's relay has refused.
pub fn refused_by_relay(fleet: &Name, cause: &str) -> ApiError {
    ApiError::new(Code::NotAMember, format!("the relay of fleet {fleet} refuses this agent"))
        .why(cause)
        .hint(format!(
            "on the machine with the fleet key, create another token or readmit this agent: homing \
             fleet show {fleet}"
        ))
}

/// Returns whether a wrong clock can cause the error.
pub fn is_untimely(error: &FleetError) -> bool {
    use FleetError::{Expired, FromTheFuture, InvitationExpired};
    matches!(error, Expired { .. } | InvitationExpired { .. } | FromTheFuture { .. })
}

/// Explains why a change to `fleet` could not be signed.
pub fn of_signing(fleet: &Name, error: &FleetError) -> ApiError {
    let problem = |code| ApiError::new(code, format!("cannot sign this change to fleet {fleet}"));
    match error {
        FleetError::Unauthorized { .. } => problem(Code::PermissionDenied)
            .why("the local key is a delegate key that may not sign this, or was revoked or replaced")
            .hint(format!("use the current fleet key: {HOMING} fleet show {fleet}")),
        FleetError::Full => problem(Code::LimitReached)
            .why(error.to_string())
            .hint(format!(
                "on the machine with the fleet key: homing fleet compact {fleet}; if it stays full, \
                 revoke unused invitations, or add --forget-before 365d"
            )),
        FleetError::Revoked { .. } => problem(Code::InvitationInvalid)
            .why(error.to_string())
            .hint(format!("create a new one: {HOMING} fleet invite {fleet}")),
        FleetError::FromTheFuture { .. } => problem(Code::Usage)
            .why(format!("an earlier change is dated in the future: {error}"))
            .hint(
                "check this machine's clock; if that was ahead before, retry where a relay of the \
                 fleet can be reached, which signs the earlier change again",
            ),
        _ => problem(Code::Usage).why(error.to_string()).hint("homing fleet --help"),
    }
}

/// Refuses an update. `can_repair` says whether confirming it would sign the losses again.
pub fn would_undo(fleet: &Name, losses: &FleetLosses, can_repair: bool) -> ApiError {
    let what = losses.descriptions.join("; ");
    let hint = if can_repair {
        "repeat with --yes to import it and sign these again with the key in this home".to_owned()
    } else {
        format!(
            "to keep them, run here: {HOMING} fleet export {fleet} > {fleet}.ledger; on the machine \
             that signed the update: homing fleet import {fleet}.ledger --sign-again, and export \
             again. To keep confirmed members, import here with --keys DIR --yes. To accept the \
             loss: --yes (in the API: force)"
        )
    };
    ApiError::new(Code::WouldUndo, format!("this update to fleet {fleet} would undo {what}"))
        .why("it ends a key or old confirmations, and its signer did not know of these")
        .hint(hint)
}

/// Refuses a change that needs the whole list of members.
pub fn members_unknown(fleet: &Name, is_running: bool) -> ApiError {
    let (code, hint) = if is_running {
        (Code::NoRoute, format!("wait until a relay or member is connected: {HOMING} status"))
    } else {
        (
            Code::DaemonNotRunning,
            format!("connect to one of its relays, or to a member: {HOMING} up"),
        )
    };
    ApiError::new(code, format!("the members of fleet {fleet} are not all known here"))
        .why("no relay or member has answered, and this needs the whole list")
        .hint(hint)
}

/// Returns the error for an unknown fleet or, given `None`, for an agent that is in no fleet.
pub fn unknown(fleet: Option<&str>) -> ApiError {
    let message = match fleet {
        Some(fleet) => format!("fleet {fleet:.64} is not known here"),
        None => "this agent is not in a fleet".to_owned(),
    };
    ApiError::new(Code::NotFound, message).hint(format!(
        "join one: {HOMING} fleet join TOKEN; or create one: {HOMING} fleet create NAME"
    ))
}

pub(crate) fn no_such_member(MemberName { member, fleet }: &MemberName) -> ApiError {
    ApiError::new(Code::NotFound, format!("fleet {fleet} has no known member {member}"))
        .why("it has not joined, was renamed, or its membership has ended")
        .hint(format!("{HOMING} fleet members {fleet}"))
}

/// Returns the error for a fleet that has no signing key at `path`.
pub fn no_key(fleet: &Name, path: &Path) -> ApiError {
    ApiError::new(Code::PermissionDenied, format!("this agent cannot sign for fleet {fleet}"))
        .why(format!("there is no key for it at {}", path.display()))
        .hint(
            "run this command on the machine with the fleet key, or create a delegate key there: \
             homing fleet delegate NAME",
        )
}

/// Explains a failure to write `path`, with a hint that fits the cause.
pub fn of_file(path: &Path, error: &std::io::Error) -> ApiError {
    use std::io::ErrorKind as K;
    let (code, hint) = match error.kind() {
        K::StorageFull | K::QuotaExceeded => (Code::DiskFull, "free some space, then retry"),
        K::PermissionDenied | K::ReadOnlyFilesystem => {
            (Code::PermissionDenied, "make the directory writable")
        }
        _ => (Code::ConfigInvalid, "check the path"),
    };
    ApiError::new(code, format!("cannot write {}", path.display()))
        .why(error.to_string())
        .hint(hint)
}
