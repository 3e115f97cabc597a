//! Denies the agents that speak another version of Homing's protocol.
//!
//! The relay could forward their packets, but its node could not introduce them to anyone. A denial
//! reaches an agent of any version as text, so it is how an outdated one learns to upgrade.

use homing_core::io::MustUpgrade;
use homing_transport::{MESH_VERSION_HEADER, PADDING_HEADER};
use hyper::HeaderMap;

/// Returns who must upgrade, or `None` for an agent of this version or another iroh client.
pub(crate) fn mismatch(headers: &HeaderMap) -> Option<MustUpgrade> {
    match headers.get(MESH_VERSION_HEADER) {
        Some(version) => MustUpgrade::beside(version.to_str().ok()?.parse().ok()?),
        // Only Homing pads its request, and the first version of its protocol named no version.
        None => headers.contains_key(PADDING_HEADER).then_some(MustUpgrade::Peer),
    }
}

/// Returns the reason that the agent shows to its user.
pub(crate) fn denial(who: MustUpgrade) -> &'static str {
    match who {
        MustUpgrade::Peer => "the relay runs a newer version of Homing; upgrade this agent",
        MustUpgrade::ThisAgent => "the relay runs an older version of Homing; upgrade the relay",
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn an_agent_that_names_no_version_is_older_and_another_client_is_admitted() {
        let mut headers = HeaderMap::new();
        assert_eq!(mismatch(&headers), None);
        headers.insert(PADDING_HEADER, HeaderValue::from_static("0"));
        assert_eq!(mismatch(&headers), Some(MustUpgrade::Peer));
    }
}
