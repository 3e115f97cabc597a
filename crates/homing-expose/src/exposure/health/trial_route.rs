//! The route from a trial's client to its server: HTTP in memory, past rules and the call log.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_api::exposures::Target;
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::DuplexStream;

use super::limits::READ_BYTES_MAX;
use super::monitor::{Monitor, State};
use crate::exposure::bridge::Bridge;
use crate::exposure::context::{Content, Host};
use crate::exposure::headers::Identity;
use crate::exposure::inspection::{RequestBody, Signs};
use crate::exposure::problem::problem;
use crate::exposure::process::{Caller, CommandLine};
use crate::exposure::proxy::Answer;
use crate::exposure::roots;

pub(super) struct TrialRoute {
    host: Arc<Host>,
    /// Keeps the trial's process and output apart from those of callers.
    pub(super) monitor: Arc<Monitor>,
    bridge: Option<Bridge>,
    last_status: Mutex<StatusCode>,
}

impl TrialRoute {
    pub(super) fn to(host: &Arc<Host>) -> Arc<Self> {
        let monitor = Monitor::new(None, State::default());
        let bridge = match &host.content {
            Content::Command(bridge) => {
                let line = CommandLine { monitor: monitor.clone(), ..bridge.command.clone() };
                Some(Bridge::new(line, host.agent.clone()))
            }
            _ => None,
        };
        Arc::new(Self { host: host.clone(), monitor, bridge, last_status: Mutex::default() })
    }

    pub(super) fn connect(self: Arc<Self>) -> DuplexStream {
        let (near, far) = tokio::io::duplex(READ_BYTES_MAX);
        let agent = self.host.agent.clone();
        let service = service_fn(move |request| self.clone().answer(request));
        agent.spawn(http1::Builder::new().serve_connection(TokioIo::new(far), service).map(drop));
        near
    }

    /// Returns whether the last response may have refused only the trial, and not every caller.
    pub(super) fn is_excused(&self) -> bool {
        let entry = &self.host.entry;
        match self.last_status.lock().as_u16() {
            429 => true,
            // Callers may sign in for themselves, but not to a URL that an assistant signed in to.
            401 | 403 => {
                entry.options.header_file.is_none() && entry.options.imported_from.is_none()
            }
            // Callers may know the path behind a port, or behind a URL that names a whole site.
            404 | 405 => match &entry.target {
                Target::Url { url } => {
                    entry.speaks.is_none() && url::Url::parse(url).is_ok_and(|it| it.path() == "/")
                }
                _ => self.bridge.is_none(),
            },
            _ => false,
        }
    }

    /// Returns whether the last response asked for a valid key.
    pub(super) fn wants_key(&self) -> bool {
        *self.last_status.lock() == StatusCode::UNAUTHORIZED
    }

    fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Result<Answer, !>> {
        Box::pin(async move {
            let answer = self.forward(request).await.unwrap_or_else(|| {
                problem(StatusCode::NOT_FOUND, "not_found", "there is no server").map(Either::Right)
            });
            *self.last_status.lock() = answer.status();
            Ok(answer)
        })
    }

    async fn forward(&self, request: Request<Incoming>) -> Option<Answer> {
        let Host { agent, entry, content, tools, .. } = &*self.host;
        let signs = Signs::of(&request, entry);
        let request = request.map(|body| RequestBody::new(body, &tools.budget, None));
        let request = roots::of_request(request, &signs, entry).ok()?;
        let (summary, fleets) = agent.caller(agent.node_id).await.ok()?;
        if let Content::Proxy(proxy) = content {
            let identity = Identity::new(&summary, &entry.name, fleets.first());
            return Some(proxy.answer_trial(request, agent.node_id, &identity).await);
        }
        let caller = Caller { summary: &summary, membership: fleets.first() };
        let answer = self.bridge.as_ref()?.answer(request, caller).await;
        Some(answer.map(|body| Either::Left(Either::Right(body))))
    }
}
