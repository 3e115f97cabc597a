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
pub use rates::Denial;
pub(crate) use rates::Rates;
pub use rpc::Origin;
pub use rpc::Pending;
pub use running::RunningCall;
pub use source::CallSource;
pub(crate) use source::DatedParty;
pub(crate) use source::OutcomeSink;
pub(crate) use source::Party;
pub(crate) use tap::{Exchange, Tap};
pub use trace::continue_trace;

/// The response header in which a serving agent names the rule that refused a request.
pub const RULE_HEADER: &str = "homing-rule";

/// Returns whether a service's streams belong in the call log. What daemons fetch from each other
/// on their own, such as cards and evidence, does not.
pub(crate) fn is_recorded(service: &Service) -> bool {
    !service.is_for_all_trusted()
}
