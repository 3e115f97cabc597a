//! Makes the records of calls, and decides on single requests by their caller's permit.
//!
//! ```text
//! a stream's CallSource ──begin──► RunningCall ──dropped──► the call log
//!        └─ admit: the permit, then the rate
//! ```
//! The serving side's handlers begin the records of their requests. On the calling side, [`Tap`]
//! finds the requests in the stream's bytes.

mod rates;
mod rpc;
mod running;
mod source;
mod tap;
mod trace;

use homing_base::Service;
pub(crate) use rates::{Denial, Rates};
pub(crate) use rpc::{Origin, Pending};
pub(crate) use running::RunningCall;
pub(crate) use source::{CallSource, DatedParty, Party};
pub(crate) use tap::Tap;
pub(crate) use trace::continue_trace;

/// The response header in which a serving agent names the rule that refused a request.
pub(crate) const RULE_HEADER: &str = "homing-rule";

/// Returns whether a service's streams belong in the call log. What daemons fetch from each other
/// on their own, such as cards and evidence, does not.
pub(crate) fn is_recorded(service: &Service) -> bool {
    !service.is_for_all_trusted()
}
