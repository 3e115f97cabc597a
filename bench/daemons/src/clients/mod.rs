//! Thousands of light members of a fleet in one process, for `cargo xtask bench fleet crowd`.
//!
//! ```text
//! the real core ─► `links`: QUIC without sockets ─► `relay`: front door ─┐
//!                                                            main door  ─┴─► the relay
//! ```
//! To the relay, a client is an idle member: two connections, and one link with all its messages.
//! It has no store, audit log or UDP, shows the relay no pass, and cannot reach other members.

mod links;
mod member;
mod relay;
mod tls;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use homing_types::fleet::Token;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::member::Member;
use self::relay::Connector;

/// How many clients may be without a link before the next one starts. At a fixed pace, a slow machine
/// falls behind, and then measures how clients time out instead of what a relay can hold.
const JOINING_MAX: usize = 32;
const JOIN_POLL: Duration = Duration::from_millis(10);

/// What all clients share.
struct Crowd {
    token: Token,
    connector: Connector,
    /// The clients that have an authenticated link to the relay's node.
    linked: AtomicUsize,
    failed_connects: AtomicUsize,
    lost_links: AtomicUsize,
}

/// Runs the clients until the input ends, and answers each line of it with their counters.
pub fn run(args: &[String]) -> Result<bool> {
    let [token, count] = args else { bail!("expected a token and the number of clients") };
    let token: Token = token.parse()?;
    let count: u32 = count.parse()?;
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let _entered = runtime.enter();
    let crowd = Arc::new(Crowd {
        connector: Connector::new(token.relays.first().context("the token names no relay")?)?,
        token,
        linked: AtomicUsize::new(0),
        failed_connects: AtomicUsize::new(0),
        lost_links: AtomicUsize::new(0),
    });
    runtime.spawn(start(crowd.clone(), count));

    for line in std::io::stdin().lines() {
        line?;
        let counters = [&crowd.linked, &crowd.failed_connects, &crowd.lost_links];
        println!("{:?}", counters.map(|counter| counter.load(Relaxed)));
    }
    Ok(true)
}

/// Starts the clients as fast as the relay links them.
async fn start(crowd: Arc<Crowd>, count: u32) {
    for number in 0..count {
        while crowd.linked.load(Relaxed) + JOINING_MAX <= number as usize {
            tokio::time::sleep(JOIN_POLL).await;
        }
        tokio::spawn(Member::new(crowd.clone(), number).run());
    }
}
