//! Released names that Homing itself does not use.

pub(crate) mod observe;
pub(crate) mod outline;
mod views;
pub(crate) mod wire;

use std::time::Duration;

use homing_transport::limits::{
    NETLINK_RETRY_DELAY, NETWORK_DEBOUNCE, OPENING_PERIOD, PROXY_ACCEPT_BACKOFF,
    PROXY_CONNECTIONS_MAX, PROXY_HEAD_BYTES_MAX, REBIND_DELAY, SUPERSEDED_GRACE,
    SUSPEND_CHECK_PERIOD,
};

macro_rules! former_names {
    ($($old:ident: $type:ty = $new:ident;)*) => {$(
        #[doc = concat!("The former name of [`", stringify!($new), "`].")]
        #[deprecated(note = "renamed; see its documentation")]
        pub const $old: $type = $new;
    )*};
}

former_names! {
    FAREWELL_GRACE: Duration = SUPERSEDED_GRACE;
    NETWORK_SETTLES: Duration = NETWORK_DEBOUNCE;
    NEWS_LOST_PAUSE: Duration = NETLINK_RETRY_DELAY;
    PORCH_BREATHER: Duration = PROXY_ACCEPT_BACKOFF;
    PORCH_CONNECTIONS_MAX: usize = PROXY_CONNECTIONS_MAX;
    PORCH_HEAD_BYTES_MAX: usize = PROXY_HEAD_BYTES_MAX;
    SLEEP_LOOK: Duration = SUSPEND_CHECK_PERIOD;
    STACK_MOVES: Duration = REBIND_DELAY;
    UDP_OPEN_AGAIN: Duration = OPENING_PERIOD;
}

macro_rules! former_limits {
    ($($name:ident: $type:ty = $value:expr;)*) => {$(
        /// A limit that the transport no longer has.
        #[deprecated(note = "it has no effect")]
        pub const $name: $type = $value;
    )*};
}

former_limits! {
    PROBES_EAGER_DOWN: u32 = 60;
    PROBES_EAGER_MOVED: u32 = 8;
    PROBES_STAGGERED: u32 = 3;
    PROBE_STAGGER: Duration = Duration::from_millis(300);
    PROBE_CONNECTION_LIFE: Duration = Duration::from_secs(20);
    PROBE_DENIED_REPLACED: Duration = Duration::from_secs(600);
    SELF_CHECK_FIRST: Duration = Duration::from_millis(8);
    SELF_CHECK_KNOCKS: u32 = 7;
    SELF_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
}
