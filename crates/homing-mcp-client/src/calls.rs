//! Sends each request to the session that its client has with the server, and reports a lost one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_api::tools::{ToolCall, ToolResult};
use homing_api::{ApiError, Code};
use homing_gateway::{Gateway, Peer, Target};
use homing_mcp::message::Message;
use homing_mcp::wire::CALL_TOOL;
use homing_streams::dialer::Dialer;
use homing_types::{NodeId, Service};
use hyper::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::time::sleep;

use crate::client::session::{Failure, News, OnNews, OnProgress, RawObject, Session};
use crate::kept::{Kept, ListChanges, Listener, replica};
use crate::limits::{ATTEMPTS_MAX, REPORT_DELAY};
use crate::route::{Route, identify};
use crate::sessions::Sessions;
use crate::{hosts, names};

pub(crate) use crate::kept::lost;

/// The requests whose failure a model or user gets to see. Clients send others by themselves.
pub(crate) const CALLS: [&str; 3] = [CALL_TOOL, "resources/read", "prompts/get"];

/// This agent's requests to MCP servers, for all of its clients.
#[derive(Clone)]
pub struct Calls {
    pub(crate) dialer: Dialer,
    pub(crate) gateway: Gateway,
    shared: Arc<Sessions>,
    clients: Arc<Mutex<BTreeMap<String, Weak<Sessions>>>>,
}

/// A response, and who has given it.
pub(crate) struct Answered<T> {
    /// The server as it was asked for.
    pub(crate) server: String,
    pub(crate) member: String,
    pub(crate) node_id: NodeId,
    /// Whether the client must be told if the session is lost.
    pub(crate) has_state: bool,
    /// What the response means, if it is a JSON-RPC error.
    pub(crate) refusal: Option<ApiError>,
    pub(crate) value: T,
}

/// What a session has returned.
struct Response<T> {
    value: T,
    headers: HeaderMap,
    refusal: Option<ApiError>,
}

type Sending<'a, T> = BoxFuture<'a, Result<Response<T>, Failure>>;

impl Calls {
    /// Creates the table of clients.
    #[must_use]
    pub fn new(dialer: &Dialer, gateway: Gateway) -> Self {
        let shared = Sessions::new(&dialer.agent, Map::new(), None);
        Self { dialer: dialer.clone(), gateway, shared, clients: Arc::default() }
    }

    /// Adds a client with sessions of its own, which end when the result is dropped.
    pub(crate) fn client(
        &self,
        id: &str,
        capabilities: Map<String, Value>,
        listener: Listener,
    ) -> Arc<Sessions> {
        let client = Sessions::new(&self.dialer.agent, capabilities, Some(listener));
        let mut clients = self.clients.lock();
        clients.retain(|_, client| client.strong_count() > 0);
        clients.insert(id.to_owned(), Arc::downgrade(&client));
        client
    }

    /// Returns the client with this ID, or without one the shared client.
    pub(crate) fn sessions_of(&self, id: Option<&str>) -> Result<Arc<Sessions>, ApiError> {
        let Some(id) = id else { return Ok(self.shared.clone()) };
        self.clients.lock().get(id).and_then(Weak::upgrade).ok_or_else(|| {
            ApiError::new(Code::NotFound, "that MCP client has ended").hint("open a new one")
        })
    }

    /// Returns the session that any client has with a server.
    pub(crate) fn any_session(&self, member: NodeId, service: &Service) -> Option<Arc<Session>> {
        let clients: Vec<_> = self.clients.lock().values().filter_map(Weak::upgrade).collect();
        let mut all = clients.iter().chain([&self.shared]);
        all.find_map(|client| client.with_member(member, service)?.session())
    }

    /// Calls a tool at most once, as the shared client. Dropping the future cancels the call.
    ///
    /// # Errors
    /// Why the server cannot be reached or has refused. A tool's own failure is a result.
    pub fn call<'a>(
        &'a self,
        call: &'a ToolCall,
        on_progress: OnProgress<'a>,
    ) -> BoxFuture<'a, Result<ToolResult, ApiError>> {
        Box::pin(async move {
            if call.arguments.as_ref().is_some_and(|json| !json.get().starts_with('{')) {
                return Err(ApiError::new(Code::Usage, "the arguments must be a JSON object")
                    .hint(r#"name each one, as in {"a": 2, "b": 3}"#));
            }
            let target = self.target(&call.server, call.assume_mcp).await?;
            let send = move |session: Arc<Session>, _: ListChanges| {
                async move {
                    let (value, headers) = session.call_tool(call, on_progress).await?;
                    Ok::<_, Failure>(Response { value, headers, refusal: None })
                }
                .boxed()
            };
            let answered = self.deliver(&self.shared, &target, true, send).await?;
            Ok(ToolResult {
                server: answered.server,
                member: Some(answered.member),
                node_id: Some(answered.node_id),
                result: answered.value,
                ..Default::default()
            })
        })
    }

    /// Sends any request at most once, and returns its response, which may be a JSON-RPC error.
    pub(crate) fn request<'a>(
        &'a self,
        client: &'a Sessions,
        server: &'a str,
        method: &'a str,
        params: &'a RawObject,
        on_news: OnNews<'a>,
    ) -> BoxFuture<'a, Result<Answered<Message>, ApiError>> {
        Box::pin(async move {
            let target = self.target(server, false).await?;
            let send = move |session: Arc<Session>, list_changes: ListChanges| {
                let on_news = move |news: News| {
                    list_changes.note(&news);
                    on_news(news);
                };
                async move {
                    let (value, headers) = session.exchange(method, params, &on_news).await?;
                    let refusal = session.check_result(&value).err().map(ApiError::from);
                    match refusal {
                        // The host answers in place of a process that has exited.
                        Some(error) if error.code == Code::StreamBroken => {
                            Err(Failure::Other(error))
                        }
                        refusal => Ok(Response { value, headers, refusal }),
                    }
                }
                .boxed()
            };
            self.deliver(client, &target, CALLS.contains(&method), send).await
        })
    }

    async fn target(&self, server: &str, assume_mcp: bool) -> Result<Target, ApiError> {
        let (peer, service) = names::parse(server)?;
        let target = Target { peer, service: service.unwrap_or_else(names::default_service) };
        if !assume_mcp && target.service.as_str() != names::SERVICE {
            self.check_protocol(&target).await?;
        }
        Ok(target)
    }

    /// Sends a request until a server has taken it, or the client has to hear of a loss first.
    async fn deliver<'a, T>(
        &self,
        client: &Sessions,
        target: &Target,
        is_call: bool,
        send: impl Fn(Arc<Session>, ListChanges) -> Sending<'a, T>,
    ) -> Result<Answered<T>, ApiError> {
        let route = Route {
            dialer: &self.dialer,
            gateway: &self.gateway,
            client,
            shared: &self.shared,
            target,
        };
        let server = names::of(&target.peer, &target.service);
        let mut error = lost(&server);

        for _ in 0..ATTEMPTS_MAX {
            let kept = route.session().await?;
            if let Some(session) = kept.session() {
                let running = is_call.then(|| kept.begin_call());
                let outcome = send(session, kept.list_changes.clone()).await;
                let is_unsent = matches!(outcome, Err(Failure::SessionLost(_)));
                if let Some(running) = running {
                    running.finish(!is_unsent);
                }

                // Only a request that no server has taken is sent again, so that nothing runs
                // twice.
                match outcome {
                    Ok(response) => return self.answered(server, &kept, response).await,
                    Err(failure) if is_unsent => error = failure.into(),
                    Err(failure) => return Err(explain(client, &kept, is_call, failure).await),
                }
                kept.end();
            }

            if kept.needs_report() {
                if is_call {
                    mark_reported(client, &kept).await;
                }
                return Err(lost(&names::of(&kept.name, &target.service)));
            }
        }

        Err(error)
    }

    async fn answered<T>(
        &self,
        server: String,
        kept: &Kept,
        Response { value, headers, refusal }: Response<T>,
    ) -> Result<Answered<T>, ApiError> {
        let unnamed =
            || ApiError::new(Code::AgentFailed, format!("no member of {server} answered"));
        let node_id = kept.member.or_else(|| replica(&headers)).ok_or_else(unnamed)?;
        let member = hosts::name_of(&self.dialer.agent, node_id).await;
        Ok(Answered { server, member, node_id, has_state: kept.is_irreplaceable, refusal, value })
    }

    /// Fails if the call could reach a service that is not known to speak MCP.
    async fn check_protocol(&self, target: &Target) -> Result<(), ApiError> {
        let Target { peer, service } = target;
        let members = match peer {
            Peer::Tag(tag) => self.dialer.running_members(tag, service).await,
            _ => vec![identify(&self.dialer, peer).await?],
        };

        let now = self.dialer.agent.now();
        let wanted = service.clone();
        let stated = self.dialer.agent.query(move |agent| {
            let of = |id| hosts::recorded(&agent.peer(now, id).record?).get(&wanted).copied();
            members.into_iter().map(|id| (id, of(id))).collect::<Vec<_>>()
        });
        let stated = stated.await?;

        let is_confirmed = stated.iter().any(|(_, is_mcp)| *is_mcp == Some(true));
        // Of the members whose records do not say, one answers for all.
        let unknown = stated.iter().find(|(_, is_mcp)| !is_confirmed && is_mcp.is_none());
        let denying = stated.iter().filter(|(_, is_mcp)| *is_mcp == Some(false));
        let doubtful: Vec<_> = denying.chain(unknown).map(|(id, _)| *id).collect();

        for member in doubtful {
            // A service that is missing or denied is left to the call, which says why.
            let report = hosts::report(&self.dialer, member, service).await?;
            if report.is_none_or(|all| all.get(service) == Some(&false)) {
                return Err(hosts::not_mcp(&names::of(peer, service)));
            }
        }

        Ok(())
    }
}

/// Words the failure of a request that the server may have acted on.
async fn explain(client: &Sessions, kept: &Arc<Kept>, is_call: bool, failure: Failure) -> ApiError {
    if failure.ends_session() && !kept.needs_report() {
        kept.end();
    }
    let mut error = ApiError::from(failure);
    if error.code != Code::StreamBroken || !is_call {
        return error;
    }
    error.message += ", and the tool may have run";
    if kept.needs_report() && kept.is_silent().await && kept.session().is_none() {
        mark_reported(client, kept).await;
        error.message += "; the session and its state are lost";
    }
    error.hint("call again, if it can safely run twice")
}

/// Lets later calls begin a new session. Those that were sent together with this one fail too.
async fn mark_reported(client: &Sessions, kept: &Arc<Kept>) {
    sleep(REPORT_DELAY).await;
    client.remove(kept);
}
