//! Finds out why a relay cannot be used, in words that tell the user what to do.

use std::time::Duration;

use homing_core::io::DialError;
use homing_os::clock;
use hyper::StatusCode;
use tokio::time::{sleep, timeout};

use super::causes;
use super::client::Failure;
use crate::choice::uplink::Segments;
use crate::health::RelayFault;
use crate::https::{self, Http, PING_PATH};
use crate::limits::{UPLINK_CONNECT_TIMEOUT, WELL_KNOWN_TIMEOUT};
use crate::relay_server::{RelayServer, Socket};

/// The size limit for the response to a ping, which normally has a few bytes.
const PING_BYTES_MAX: usize = 4_096;
/// The lead that full segments get over small ones, both before and after those are tried. It
/// outlasts one lost packet.
const HEAD_START: Duration = Duration::from_millis(400);

/// Describes a failure, asking the server further if that tells more.
pub(super) async fn explain(server: &RelayServer, failure: &Failure) -> String {
    match failure {
        Failure::Unreachable(error) | Failure::Handshake(error) | Failure::Unusable(error) => {
            error.clone()
        }
        Failure::Stalled => explain_upgrade(server, "gets no answer").await,
        Failure::Upgrade(outcome) => explain_upgrade(server, outcome).await,
        Failure::Denied(reason) => explain_denial(server, reason).await,
    }
}

/// Returns what is wrong with the name that leads to a relay, and with its addresses.
pub(super) fn name_faults(server: &RelayServer) -> impl Iterator<Item = RelayFault> + use<> {
    let report = server.report().unwrap_or_default();
    let dns = match (report.is_failing, report.is_slow) {
        (false, false) => None,
        _ if report.addresses == 0 => Some(RelayFault::Dns),
        (true, _) => Some(RelayFault::DnsStale),
        (false, true) => Some(RelayFault::DnsSlow),
    };
    dns.into_iter().chain(report.is_ipv6_silent.then_some(RelayFault::Ipv6))
}

/// Returns whether a padded request hangs with full segments while it passes with `small` ones.
pub(super) async fn loses_full_packets(server: &RelayServer, small: Segments) -> bool {
    if server.is_own() {
        return false;
    }
    let Ok(socket) = https::connect(server, Segments::Full).await else { return false };
    let lead = HEAD_START + socket.took * 3;
    let control = async {
        sleep(lead).await;
        let began = clock::since_boot();
        let passes =
            matches!(timeout(UPLINK_CONNECT_TIMEOUT, ping(server, small)).await, Ok(Ok(_)));
        sleep(HEAD_START + clock::since_boot().since(began) * 2).await;
        passes
    };
    tokio::select! {
        biased;
        _ = ping_over(server, socket) => false,
        passes = control => passes,
    }
}

async fn explain_upgrade(server: &RelayServer, outcome: &str) -> String {
    match timeout(WELL_KNOWN_TIMEOUT, ping(server, Segments::Smallest)).await {
        Ok(Ok(status)) if status.is_success() => format!(
            "it answers plain requests, but the WebSocket upgrade {outcome}; a proxy or load \
             balancer on the way may not pass WebSockets to /relay, or the relay may want another \
             protocol version"
        ),
        Ok(Ok(status)) => causes::of_status(status),
        Ok(Err(error)) => error,
        Err(_) => server.silence(),
    }
}

/// Describes a denial. A wrong clock causes one by making the membership invalid.
async fn explain_denial(server: &RelayServer, reason: &str) -> String {
    let clock = match https::well_known(server).await {
        Err(DialError::ClockSkew { issued, .. }) => format!(
            "; this machine's clock or the relay's is wrong: the relay's current record is dated {issued}"
        ),
        _ => String::new(),
    };
    format!("it denies access: {reason}{clock}")
}

async fn ping(server: &RelayServer, segments: Segments) -> Result<StatusCode, String> {
    ping_over(server, https::connect(server, segments).await?).await
}

async fn ping_over(server: &RelayServer, socket: Socket) -> Result<StatusCode, String> {
    let mut http = Http::start(server, socket).await?;
    Ok(http.send(https::padded(PING_PATH), Vec::new(), PING_BYTES_MAX).await?.0)
}
