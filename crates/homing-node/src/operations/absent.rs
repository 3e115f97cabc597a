//! Stands in for the operations whose cargo feature is left out, so that the API keeps its routes.

macro_rules! refuse {
    ($feature:literal: $($name:ident($($input:ty),*) -> $output:ty;)*) => {
        #[cfg(not(feature = $feature))]
        impl crate::node::Node {$(
            #[doc = concat!("Fails with `usage`, because it needs the `", $feature, "` feature.")]
            pub async fn $name(&self, $(_: $input),*) -> Result<$output, homing_api::ApiError> {
                Err(homing_home::config::features::missing($feature))
            }
        )*}
    };
}

refuse! { "attestation":
    attestation() -> homing_api::attestation::AttestationStatus;
    publish_evidence(homing_api::attestation::PublishEvidenceRequest)
        -> homing_api::attestation::PublishedEvidence;
    require_evidence(homing_api::attestation::ServiceRequirement) -> homing_api::agent::Done;
    attest_peer(homing_api::attestation::AttestPeerRequest) -> homing_api::attestation::AttestedPeer;
}

refuse! { "console":
    open_console(homing_api::console::OpenConsole) -> homing_api::console::ConsoleLink;
    stop_console() -> homing_api::agent::Done;
}

refuse! { "registry":
    find_agents(Option<&str>, &homing_api::documents::FindRequest) -> homing_api::documents::Found;
}
