//! The `--join` and `--ephemeral` flags of the commands that start an agent.
//!
//! The token is never saved with the other flags or passed on a command line. A starting daemon
//! takes it from a private file, and a running one through the local API.

use std::sync::OnceLock;

use clap::Args;
use homing_api::ApiError;
use homing_api::fleets::{Fleet, JoinFleet, Membership};
use homing_base::fleet::Token;
use homing_node::fleet::startup;

use crate::output;
use crate::session::Session;

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct JoinFlags {
    /// Join a fleet: a token from `homing fleet invite`, a file that contains it, or - for standard input [default: $HOMING_JOIN]
    #[arg(long, value_name = "TOKEN", alias = "join-file")]
    join: Option<String>,
    /// Drop this agent from the fleet's member lists soon after it stops
    #[arg(long)]
    pub(super) ephemeral: bool,
    // A pipe can be read only once.
    #[arg(skip)]
    token: OnceLock<Option<Box<Token>>>,
}

impl JoinFlags {
    pub(super) fn new(source: String, ephemeral: bool) -> Self {
        Self { join: Some(source), ephemeral, token: OnceLock::new() }
    }

    /// Reads the token from the flag or else the environment.
    pub(super) fn token(&self) -> Result<Option<&Token>, ApiError> {
        if let Some(token) = self.token.get() {
            return Ok(token.as_deref());
        }
        let token = match &self.join {
            Some(source) => Some(startup::read_token(source)?),
            None => startup::environment_token()?,
        };
        Ok(self.token.get_or_init(|| token.map(Box::new)).as_deref())
    }

    /// Returns the token, unless it is one from the environment that a start would pass over.
    pub(super) fn required_token(&self, session: &Session) -> Result<Option<&Token>, ApiError> {
        let is_required =
            |token: &&Token| self.join.is_some() || !startup::is_settled(&session.home, token);
        Ok(self.token()?.filter(is_required))
    }

    /// Hands the flag's token to the daemon that is about to start.
    pub(super) fn stage(&self, session: &Session) -> Result<(), ApiError> {
        let token = self.token()?.filter(|_| self.join.is_some());
        token.map_or(Ok(()), |token| startup::stage(&session.home, token))
    }

    /// If there is a token, asks the running daemon to join and waits for the result.
    pub(super) async fn complete(&self, session: &Session) -> Result<Option<Fleet>, ApiError> {
        let Some(token) = self.token()? else { return Ok(None) };
        startup::unstage(&session.home);
        if self.join.is_none()
            && (startup::has_left(&session.home, token)
                || has_newer_membership(session, token).await?)
        {
            return Ok(None);
        }
        let request = JoinFleet { token: token.to_string(), ephemeral: self.ephemeral };
        let fleet = session.client()?.join_fleet(&request).await?;
        if !fleet.connected && !fleet.can_sign {
            output::inform(&format!(
                "warning: no relay or member of fleet {} has answered yet; the agent keeps trying",
                fleet.name
            ));
        }
        Ok(Some(fleet))
    }
}

/// Returns whether the agent has since joined with an invitation that outlasts `token`.
async fn has_newer_membership(session: &Session, token: &Token) -> Result<bool, ApiError> {
    let id = token.ledger().id().to_string();
    let fleets = session.client()?.fleets().await?.fleets;
    let fleet = fleets.into_iter().find(|fleet| fleet.id == id && fleet.state == "member");
    let membership = fleet.and_then(|fleet| fleet.membership);
    Ok(membership.is_some_and(|own| own.renewable_until.0 > token.invitation().expires))
}

/// Formats the line that confirms a join.
pub(super) fn summary(session: &Session, fleet: &Fleet) -> String {
    let own = fleet.membership.as_ref().map(describe).unwrap_or_default();
    format!("{} member of fleet {}: {own}\n", session.out.good("✓"), fleet.name)
}

/// Formats a member's name and tags, such as `worker-3.research (tag:worker)`.
pub(super) fn describe(membership: &Membership) -> String {
    let name = membership.full_name().unwrap_or_else(|| "no name".to_owned());
    match membership.tags.is_empty() {
        true => name,
        false => format!("{name} (tag:{})", membership.tags.join(", tag:")),
    }
}
