//! Looks up the DNS names that this agent has written into its tokens.
//!
//! The other members get the name from their tokens. The fleet's creator has no such token, and would
//! stay alone once all hosts have new addresses.

use homing_api::ApiError;
use homing_control::agent::blocking;
use homing_core::Command;
use homing_core::io::PeerHint;
use homing_home::config::peer_hint;
use homing_streams::dialer::Dialer;
use homing_types::Name;

use crate::keyring::{self, Keyring};

/// Lists the names in the latest token that had any, one `NAME:PORT` per line.
const FILE: &str = "dns-names";

impl Keyring {
    /// Stores the DNS names among the hosts of a new token.
    pub(crate) fn remember_dns_names(
        &self,
        fleet: &Name,
        hosts: &[String],
    ) -> Result<(), ApiError> {
        let is_name = |host: &&String| matches!(peer_hint(host), Ok(PeerHint::Named { .. }));
        let names: Vec<&str> = hosts.iter().filter(is_name).map(String::as_str).collect();
        if names.is_empty() {
            return Ok(());
        }
        keyring::write(&self.file(fleet, FILE), &(names.join("\n") + "\n"))
    }
}

/// Makes the stored names of a fleet peers to join through. Doing so again changes nothing.
pub(crate) async fn join_through(
    dialer: &Dialer,
    keyring: &Keyring,
    fleet: &Name,
) -> Result<(), ApiError> {
    let (keyring, name) = (keyring.clone(), fleet.clone());
    let list = blocking(move || keyring.read_list(&name, FILE)).await??;
    for hint in list.lines().flat_map(peer_hint) {
        dialer.agent.command("the fleet's DNS name", Command::AddPeer(hint)).await?;
    }
    Ok(())
}
