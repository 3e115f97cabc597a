//! Records outgoing calls that fail, and tells the host of those that this agent has withheld.
//!
//! A caller applies its own copy of the rules, so a denied call never reaches the host. A report
//! puts it into the host's call log all the same (`spec/24-reports.md`).

use std::time::Duration;

use homing_api::calls::{CallKind, Direction};
use homing_api::{ApiError, Code};
use homing_control::agent::tag_ref;
use homing_core::{Answer, Command};
use homing_os::boxed;
use homing_types::fleet::TagRef;
use homing_types::{Mono, NodeId, Service};
use tracing::debug;

use crate::dialer::Dialer;
use crate::reports;

const PATH: &str = "/.well-known/homing/withheld/";
/// The errors with which a caller's own copy of a policy or grant denies a call.
const DENIALS: [Code; 2] = [Code::PolicyDenied, Code::ScopeDenied];

impl Dialer {
    /// Runs a call to `peer`, as the caller wrote it, and records it if it fails.
    pub async fn recording_failure<T>(
        &self,
        kind: CallKind,
        peer: &str,
        service: &Service,
        call: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let began = self.agent.clock.mono();
        let result = call.await;
        if let Err(error) = &result {
            debug!(peer, %service, code = %error.code, %error, reason = error.why, "call failed");
            Box::pin(self.record_failure(kind, peer, service, began, error.code)).await;
        }
        result
    }

    /// Records a call to `peer`, as the caller wrote it, that has just failed.
    #[boxed]
    pub async fn record_failure(
        &self,
        kind: CallKind,
        peer: &str,
        service: &Service,
        began: Mono,
        code: Code,
    ) {
        let mut call = self.streams.begin_record(Direction::Out, kind, service);
        call.backdate(self.agent.clock.mono().since(began));
        call.peer_name = Some(peer.to_owned());
        let may_be_withheld = DENIALS.contains(&code);
        let host = match tag_ref(peer) {
            Ok(Some(tag)) if may_be_withheld => self.denied_member(&tag, service).await,
            _ => self.agent.holder(peer).await,
        };
        let is_denied = self.streams.record_failure(call, host, service, code).await;
        if let Some(host) = host.filter(|_| is_denied && may_be_withheld) {
            self.report_withheld(host, format!("{PATH}{code}/{service}"));
        }
    }

    /// Returns the member that stands for a tag, if the service is denied at all of them. It is the
    /// same one for as long as it is healthy, so that repeated calls make one edge on the map.
    async fn denied_member(&self, tag: &TagRef, service: &Service) -> Option<NodeId> {
        let list = |service| {
            // The call has already waited for the members.
            let (tag, service, timeout) = (tag.clone(), Some(service), Duration::ZERO);
            self.agent.raw_command(Command::Replicas { tag, service, timeout })
        };
        if list(service.clone()).await.ok()?.is_ok() {
            // A host has refused the call, and has its own record of that.
            return None;
        }
        let card = Service::CARD.parse().expect("a valid service name");
        let Ok(Ok(Answer::Replicas(all))) = list(card).await else { return None };
        all.iter().min_by_key(|member| member.health).map(|member| member.peer)
    }

    /// Sends the report in the background, unless too many are on their way.
    fn report_withheld(&self, host: NodeId, path: String) {
        let Ok(place) = self.withheld_reports.clone().try_acquire_owned() else { return };
        let dialer = self.clone();
        self.agent.spawn(async move {
            if let Ok(stream) = dialer.open_card(host).await {
                let _ = reports::fetch::<bool>(stream, &path).await;
            }
            drop(place);
        });
    }
}

/// Returns the error and the service that a request's path reports, if it is such a report.
pub fn reported(path: &str) -> Option<(Code, Service)> {
    let (code, service) = path.strip_prefix(PATH)?.split_once('/')?;
    Some((Code::from_text(code).filter(|code| DENIALS.contains(code))?, service.parse().ok()?))
}
