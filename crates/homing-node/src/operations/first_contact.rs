//! Finds the peer of a handshake that is given as a ticket or a code.

use homing_api::{ApiError, Code, HOMING};
use homing_core::io::{LeadCommand, PeerHint};
use homing_core::{Agent, Command};
use homing_home::config::peer_hint;
use homing_os::pasted;
use homing_os::spelling::{self, TICKET_PREFIX};
use homing_types::NodeId;
use homing_types::limits::NAME_BYTES_MAX;
use homing_types::pointer::{CODE_PREFIX, PointerKey};
use homing_types::ticket::Ticket;

use crate::node::Node;

impl Node {
    /// Returns the identity behind a ticket or a code, or `None` if the text is neither.
    pub(super) async fn first_contact(&self, text: &str) -> Result<Option<NodeId>, ApiError> {
        let text = pasted::only::<Ticket>(text, TICKET_PREFIX)
            .or_else(|| pasted::only::<PointerKey>(text, CODE_PREFIX))
            .unwrap_or_else(|| spelling::peer_list(text).concat());

        // A code that has lost its end must not pass for a name, which anyone can claim.
        if text.starts_with(CODE_PREFIX) {
            let key = text.parse::<PointerKey>().map_err(|error| {
                ApiError::new(Code::Usage, error.to_string())
                    .hint("copy it again; on the peer: homing info --code")
            })?;
            return self.shared.pointers.identify(key).await.map(Some);
        }

        // A name can begin like a ticket, so the prefix alone does not make the text one.
        let is_name = text.len() <= NAME_BYTES_MAX || text.contains(['.', ':']);
        if is_name || !text.starts_with(TICKET_PREFIX) {
            return Ok(None);
        }
        let hint = peer_hint(&text).map_err(|why| {
            ApiError::new(Code::Usage, "the ticket is invalid")
                .why(why)
                .hint("copy it again; on the peer: homing info --ticket")
        })?;
        let PeerHint::Ticket { record, direct } = hint else { return Ok(None) };

        let public = &self.shared.pointers.servers.relays;
        let is_only_public = record.direct.is_empty()
            && !record.relays.is_empty()
            && record.relays.iter().all(|relay| relay.is_among(public));
        if is_only_public && self.query(Agent::pointer_key).await?.is_none() {
            return Err(ApiError::new(
                Code::Usage,
                "the ticket's agent is only on the public relays",
            )
            .why("this agent does not contact them unless it is told to")
            .hint(format!("{HOMING} restart --relay public")));
        }

        let peer = record.node_id();
        self.command("the ticket", Command::Lead(LeadCommand::Ticket { record, direct })).await?;
        Ok(Some(peer))
    }
}
