//! Lists the tools of one of this agent's own servers, to find out whether it works.

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_base::Service;
use homing_control::agent::AgentHandle;

use crate::client::link::{Connect, Link};
use crate::client::session::Session;
use crate::search::Listing;

type Names = Result<Vec<String>, ApiError>;

/// Returns the tools' names. The outer error is the handshake's, and the inner one the list's.
pub fn list_own(
    agent: &AgentHandle,
    service: &Service,
    connect: Connect,
) -> BoxFuture<'static, Result<Names, ApiError>> {
    let link = Link::over(agent, connect, "self", service.clone());
    Box::pin(async move {
        let session = Session::open(link).await?;
        let tools = session.list_tools().await.map_err(ApiError::from);
        Ok(tools.map(|tools| Listing::new(tools).names()))
    })
}
