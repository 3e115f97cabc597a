//! Records outgoing calls that fail, and tells the host of those that this agent has withheld.
//!
//! A caller applies its own copy of the rules, so a denied call never reaches the host. A report
//! puts it into the host's call log all the same (`spec/24-reports.md`).

use homing_api::calls::{CallKind, Direction};
use homing_api::{ApiError, Code};
use homing_base::{NodeId, Service};

use crate::handles::dialer::Dialer;
use crate::handles::reports;

const PATH: &str = "/.well-known/homing/withheld/";
/// The errors with which a caller's own copy of a policy or grant denies a call.
const DENIALS: [Code; 2] = [Code::PolicyDenied, Code::ScopeDenied];

impl Dialer {
    /// Runs a call to `peer`, as the caller wrote it, and records it if it fails.
    pub(crate) async fn recording_failure<T>(
        &self,
        kind: CallKind,
        peer: &str,
        service: &Service,
        call: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let began = self.agent.clock.mono();
        let result = call.await;
        if let Err(ApiError { code, .. }) = &result {
            let mut call = self.streams.begin_record(Direction::Out, kind, service);
            call.backdate(self.agent.clock.mono().since(began));
            call.peer_name = Some(peer.to_owned());
            let holder = self.agent.holder(peer).await;
            let recording = Box::pin(self.streams.record_failure(call, holder, service, *code));
            let is_withheld = recording.await && DENIALS.contains(code);
            if let Some(host) = holder.filter(|_| is_withheld) {
                self.report_withheld(host, format!("{PATH}{code}/{service}"));
            }
        }
        result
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
pub(crate) fn reported(path: &str) -> Option<(Code, Service)> {
    let (code, service) = path.strip_prefix(PATH)?.split_once('/')?;
    Some((Code::from_text(code).filter(|code| DENIALS.contains(code))?, service.parse().ok()?))
}
