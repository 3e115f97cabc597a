//! A service of this agent as an argument: its name, or `AGENT/SERVICE` as `expose` prints it.

use std::str::FromStr;

use homing_api::{ApiError, Code, HOMING};
use homing_types::Service;

use crate::session::Session;

const SELF: &str = "self";

#[derive(Clone, Debug)]
pub(super) struct OwnService {
    agent: String,
    service: Service,
}

impl FromStr for OwnService {
    type Err = <Service as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (agent, service) = text.split_once('/').unwrap_or((SELF, text));
        Ok(Self { agent: agent.to_owned(), service: service.parse()? })
    }
}

impl OwnService {
    /// Returns the service's name, unless it is another agent's.
    pub(super) async fn name(&self, session: &Session) -> Result<Service, ApiError> {
        let Self { agent, service } = self;
        if is_own(session, agent).await? {
            return Ok(service.clone());
        }
        Err(ApiError::new(Code::Usage, format!("{agent}/{service} is not a service of this agent"))
            .hint(format!("run this on {agent}; to see what is here: {HOMING} expose list")))
    }
}

/// Returns whether the agent in `AGENT/SERVICE` is this one. Only a running daemon can tell.
pub(super) async fn is_own(session: &Session, agent: &str) -> Result<bool, ApiError> {
    Ok(agent == SELF || super::is_this_agent(session.client()?, agent).await?)
}
