//! Tells the user why a download has failed.

use homing_api::{ApiError, Code, HOMING};

use super::receive::FetchError;
use crate::content::download::FetchSpec;
use crate::content::role::Content;

/// Combines the holders' errors under the most significant error code.
pub(super) async fn of_all(
    role: &Content,
    wanted: &FetchSpec,
    fetched: u64,
    misses: Vec<(String, FetchError)>,
) -> ApiError {
    let weight = |code: Code| match code {
        Code::NotFound | Code::NoSuchService => 0,
        Code::ContentInvalid => 3,
        Code::PeerOffline => 2,
        _ => 1,
    };

    let cid = wanted.cid;
    let mut withheld = None;
    let mut reasons = Vec::new();
    let mut code = Code::NotFound;
    let mut culprit = None;

    for (holder, miss) in misses {
        let is_one_peers = matches!(miss, FetchError::Interrupted(_) | FetchError::Unavailable(..));
        if let FetchError::Withheld(code) = miss {
            withheld = Some(code);
        }
        let error = of_lender(miss);
        reasons.push(format!("{}: {}", label(role, &holder).await, error.message));
        if weight(error.code) > weight(code) {
            code = error.code;
            culprit = is_one_peers.then_some(holder);
        }
    }

    // Only the publisher can change that, and waiting for it to return would not.
    if fetched == 0
        && let Some(denial) = withheld
    {
        (code, culprit) = (denial, wanted.publisher.map(|(id, _)| id.to_string()));
    }

    let message = match (code, fetched) {
        (_, 1..) => format!("the download of {cid} is incomplete"),
        (Code::NotFound, _) => format!("none of the peers asked has {cid}"),
        _ => format!("{cid} could not be fetched"),
    };
    let why = if reasons.is_empty() {
        "there is no trusted peer to ask".into()
    } else {
        reasons.join("; ")
    };

    // A hint names a peer only if the failure is down to that one.
    let peer = match culprit {
        Some(holder) => argument_for(role, &holder).await,
        None if withheld.is_some() => "PUBLISHER".to_owned(),
        None => "PEER".to_owned(),
    };
    let hint = match code {
        _ if fetched > 0 => {
            "run the same command again to resume, or try another peer with --from".into()
        }
        Code::PeerOffline if peer != "PEER" => {
            format!("check the path with {HOMING} ping {peer}, or try another peer with --from")
        }
        Code::PolicyDenied => {
            format!("see which rule applies: {HOMING} explain {peer}/content")
        }
        Code::AttestationRejected => format!("see what this host can prove: {HOMING} attest"),
        Code::NotAMember => format!("see who is in the fleet: {HOMING} fleet members"),
        _ if code.denies_access() => {
            format!("request access: {HOMING} handshake {peer} --allow content")
        }
        _ => {
            format!("name a peer that has it with --from PEER; to list your peers: {HOMING} status")
        }
    };

    ApiError::new(code, message).why(why).hint(hint)
}

/// Converts the failure of the only holder.
pub(super) fn of_lender(miss: FetchError) -> ApiError {
    match miss {
        FetchError::Unavailable(code, text) => ApiError::new(code, text),
        FetchError::Withheld(code @ Code::AttestationRejected) => {
            ApiError::new(code, "has a copy, but its publisher requires other evidence")
        }
        FetchError::Withheld(code) => {
            ApiError::new(code, "has a copy, but only for those who may get it from its publisher")
        }
        FetchError::Invalid(text) => ApiError::new(Code::ContentInvalid, text),
        FetchError::Interrupted(text) => ApiError::new(Code::PeerOffline, text),
        FetchError::Busy | FetchError::Queued => {
            ApiError::new(Code::PeerOffline, "busy with other transfers")
        }
        FetchError::Fatal(error) => error,
    }
}

/// Returns a holder's label if a command would take it to mean that holder, or else its ID.
async fn argument_for(role: &Content, holder: &str) -> String {
    let label = label(role, holder).await;
    let meant = role.dialer.agent.holder(&label).await;
    if meant == holder.parse().ok() { label } else { holder.to_owned() }
}

pub(super) async fn label(role: &Content, holder: &str) -> String {
    match holder.parse() {
        Ok(id) => role.label(id).await,
        Err(_) => holder.to_owned(),
    }
}
