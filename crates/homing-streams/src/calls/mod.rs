//! Makes the records of calls, and decides on single requests by their caller's permit.
//!
//! ```text
//! a stream's CallSource ──begin──► RunningCall ──dropped──► the call log
//!        └─ admit: the permit, then the rate
//! ```
//! The serving side's handlers begin the records of their requests. On the calling side, the gateway
//! reports its own, and [`Tap`] finds those of other programs in the stream's bytes.

mod exchange;
mod feed;
mod pending;
mod rates;
mod rpc;
mod running;
mod secrets;
mod source;
mod tap;
mod trace;
mod unfinished;
mod verdict;
mod work;

pub(crate) use exchange::Exchange;
pub use feed::Feed;
use homing_types::Service;
pub use pending::Pending;
pub use rates::Denial;
pub(crate) use rates::Rates;
pub use rpc::Origin;
pub use running::RunningCall;
pub use source::CallSource;
pub(crate) use source::DatedParty;
pub(crate) use source::OutcomeSink;
pub(crate) use source::Party;
pub(crate) use tap::Tap;
pub use trace::continue_trace;
pub(crate) use unfinished::Unfinished;
pub(crate) use work::{PushObserver, SharedLedger, StreamWork, ledger_time};

/// The response header in which a serving agent names the rule that refused a request.
pub const RULE_HEADER: &str = "homing-rule";
/// The response header with the code of an error that comes from the serving agent itself.
pub const ERROR_HEADER: &str = "homing-error";

/// Returns whether a service's streams belong in the call log. What daemons fetch from each other
/// on their own, such as cards and evidence, does not.
pub(crate) fn is_recorded(service: &Service) -> bool {
    !service.is_for_all_trusted()
}
