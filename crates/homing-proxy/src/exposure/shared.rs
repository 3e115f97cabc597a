//! Serves a stream that a caller's gateway shares among its HTTP/1 requests.

use std::sync::Arc;

use homing_gateway::received::Received;
use homing_gateway::seldom;
use homing_gateway::shared::{Responder, SharedServer};
use homing_streams::streams::Activity;
use homing_system::task;
use hyper::Request;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tracing::debug;

use super::context::StreamContext;
use super::failures::Failures;
use super::http::answer_counted;

/// Serves each request in a task of its own, until the stream closes.
pub(super) async fn serve(
    upgrade: OnUpgrade,
    context: &Arc<StreamContext>,
    activity: &Arc<Activity>,
) {
    let Ok(stream) = upgrade.await else { return };
    // `GOAWAY` takes its place.
    activity.set_owes_farewell(false);
    let handler = Box::new(handler(context.clone(), activity.clone()));
    let mut server = match SharedServer::over(Box::new(TokioIo::new(stream)), handler).await {
        Ok(server) => server,
        Err(error) => return debug!(%error, "a stream could not be shared"),
    };
    let is_draining = tokio::select! {
        biased;
        () = server.serve() => false,
        () = seldom(context.draining()) => true,
        () = seldom(context.host.streams.until_draining()) => true,
    };
    if is_draining {
        server.drain().await;
    }
    activity.set_quiet();
}

fn handler(
    context: Arc<StreamContext>,
    activity: Arc<Activity>,
) -> impl Fn(Request<Received>, Responder) + Send {
    // Failures do not end this stream, because the gateway chooses a replica for each request.
    let failures = Arc::<Failures>::default();
    move |request, mut responder| {
        let context = context.clone();
        let activity = activity.clone();
        let tally = failures.begin();
        task::spawn_in(context.calls.span.clone(), async move {
            let response = tokio::select! {
                biased;
                () = responder.cancelled() => return debug!("the caller has cancelled a request"),
                response = answer_counted(request, &context, &activity, tally) => response,
            };
            responder.send(response).await;
        });
    }
}
