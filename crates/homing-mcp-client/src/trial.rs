//! A host's trial of its own server: the list that it makes, and what a caller reads of that list.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_streams::dialer::Dialer;
use homing_streams::reports::{self, TOOLS_PATH, TriedList};
use homing_types::{NodeId, Service};

use crate::client::link::{Connect, Link};
use crate::client::session::{Session, raw};
use crate::limits::{INSTRUCTIONS_CHARS_MAX, NAME_BYTES_MAX};
use crate::search::Listing;

type Listed = Result<TriedList, ApiError>;

/// Lists a server's tools. The outer error is the handshake's, and the inner one the list's.
pub fn list_own(
    agent: &AgentHandle,
    service: &Service,
    connect: Connect,
) -> BoxFuture<'static, Result<Listed, ApiError>> {
    let link = Link::over(agent, connect, "self", service.clone());
    Box::pin(async move {
        let session = Session::open(link).await?;
        let all = match session.list_tools().await {
            Ok(all) => all,
            Err(failure) => return Ok(Err(failure.into())),
        };
        let tools = all.iter().filter_map(|tool| {
            let name = tool["name"].as_str().filter(|name| name.len() <= NAME_BYTES_MAX)?;
            Some((name.to_owned(), raw(tool)))
        });
        let instructions = instructions(session.greeting()["instructions"].as_str());
        Ok(Ok(TriedList {
            tools: tools.collect(),
            instructions,
            interchangeable: false,
            down: false,
        }))
    })
}

/// Asks a host for the list from its trial, which stands in while the server starts for this agent.
pub(crate) async fn fetch(
    dialer: &Dialer,
    host: NodeId,
    service: &Service,
) -> Result<Option<Arc<Listing>>, ApiError> {
    let (stream, path) = (dialer.open_card(host).await?, format!("{TOOLS_PATH}{service}"));
    let Some(list) = reports::fetch::<TriedList>(stream, &path).await? else {
        return Ok(None);
    };
    if list.down {
        return Err(ApiError::new(Code::TargetDown, "its host says that it is down"));
    }
    let tools = list.tools.values().filter_map(|tool| serde_json::from_str(tool.get()).ok());
    let mut listing = Listing::new(tools.collect());
    listing.about.instructions = instructions(list.instructions.as_deref());
    listing.about.is_interchangeable = list.interchangeable;
    Ok(Some(Arc::new(listing)))
}

/// Returns the part of a server's instructions that is kept.
pub(crate) fn instructions(text: Option<&str>) -> Option<String> {
    Some(text.filter(|text| !text.is_empty())?.chars().take(INSTRUCTIONS_CHARS_MAX).collect())
}
