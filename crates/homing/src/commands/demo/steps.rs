//! The steps of the demo. The first failure ends it.

use std::time::Duration;

use homing_api::agent::Info;
use homing_api::documents::{ApproveRequest, HandshakeRequest};
use homing_api::peers::Pong;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Client, Code};
use tokio::time::Instant;

use super::sandbox::{STEP_TIMEOUT, Sandbox, internal_error};
use super::{Printer, Report, layers};
use crate::render::words;

const PING_TIMEOUT: Duration = Duration::from_millis(1_800);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Where my-agent runs before and after its move. macOS has only one IPv4 address on loopback.
const PLACES: [&str; 2] = match cfg!(target_os = "linux") {
    true => ["127.0.0.2:0", "127.0.0.3:0"],
    false => ["127.0.0.1:0", "127.0.0.1:0"],
};
const MOVE: &str =
    if cfg!(target_os = "linux") { "from 127.0.0.2 to 127.0.0.3" } else { "to another port" };
/// Each agent's flags, besides its address and its relay.
const MY_AGENT: &[&str] = &["--hostname", "my-agent", "--log-keeper", "agent-b"];
const AGENT_B: &[&str] = &["--hostname", "agent-b", "--keep-logs", "--set", "dht.server=never"];

pub(super) async fn run(sandbox: &Sandbox, to: &Printer) -> Result<Report, ApiError> {
    let began = Instant::now();
    let relay = open_relay(sandbox, to).await?;
    let a = start_agent(sandbox, to, "host-1", MY_AGENT, PLACES[0], &relay).await?;
    start_agent(sandbox, to, "host-2", AGENT_B, "127.0.0.1:0", &relay).await?;
    establish_trust(sandbox, to, &a).await?;
    let client = sandbox.client("host-2");
    let first =
        until("my-agent answers", async || Ok(client.ping("my-agent", PING_TIMEOUT).await.ok()))
            .await?;
    to.inform("\nagent-b reaches it by name:");
    report_ping(to, &first);
    let ipns = layers::save_state(sandbox, to).await?;

    let moved_at = homing_os::clock::wall();
    let (moved, gap, silence) = move_agent(sandbox, to, &relay).await?;
    let same_address = moved.address == a.address && moved.node_id == a.node_id;
    let trust = sandbox.client("host-2").trust_show("my-agent").await?.entry.trust.state;
    let layers = layers::resume(sandbox, to, &a, ipns, moved_at).await?;
    let report = Report {
        schema: "homing.demo/v1",
        address: moved.address,
        same_address,
        trust_survived: trust == TrustState::Mutual,
        gap_ms: gap.as_secs_f64() * 1_000.0,
        silence_ms: silence.as_secs_f64() * 1_000.0,
        elapsed_ms: began.elapsed().as_secs_f64() * 1_000.0,
        layers,
    };
    check(&report)?;
    conclude(to, &report);
    Ok(report)
}

async fn open_relay(sandbox: &Sandbox, to: &Printer) -> Result<String, ApiError> {
    to.inform("Starting a relay and two agents on this machine's loopback addresses.\n");
    let flags =
        ["--listen", "127.0.0.1:0", "--quic-port", "0", "--hostname", "127.0.0.1", "--json"];
    let line = sandbox.start("relay", &[&["relay", "serve"], flags.as_slice()].concat()).await?;
    let ready: serde_json::Value =
        serde_json::from_str(&line).map_err(|e| internal_error("the relay", &e))?;
    let url = ready["relay"]
        .as_str()
        .ok_or_else(|| internal_error("the relay", &"it did not print a URL"))?;
    let shown = url.split('#').next().unwrap_or(url);
    to.inform(&format!(
        "$ homing relay serve --hostname 127.0.0.1  # prints RELAY_URL\n  {shown}#…"
    ));
    Ok(url.to_owned())
}

async fn start_agent(
    sandbox: &Sandbox,
    to: &Printer,
    host: &str,
    own_flags: &[&str],
    listen: &str,
    relay: &str,
) -> Result<Info, ApiError> {
    let began = Instant::now();
    let flags = ["--detached", "--listen", listen, "--relay", relay];
    sandbox.start(host, &[&["daemon", "run"], own_flags, flags.as_slice()].concat()).await?;
    let client = sandbox.client(host);
    let what = format!("the agent on {host} is reachable");
    let info =
        until(&what, async || client.info().await.map(|info| info.online.then_some(info))).await?;
    let took = words::millis(began.elapsed().as_secs_f64() * 1_000.0);
    let ip = listen.split(':').next().unwrap_or(listen);
    let shown = own_flags.join(" ");
    to.inform(&format!("$ homing up {shown} --relay \"$RELAY_URL\"  # on {ip}, {took}"));
    to.inform(&format!("  address  {}", info.address));
    to.inform(&format!("  node ID  {}", info.node_id));
    Ok(info)
}

async fn establish_trust(sandbox: &Sandbox, to: &Printer, a: &Info) -> Result<(), ApiError> {
    to.inform("\nmy-agent asks agent-b for trust, by name; agent-b's owner approves by node ID:");
    let (asker, owner) = (sandbox.client("host-1"), sandbox.client("host-2"));
    let request =
        HandshakeRequest { reason: Some("the demo".into()), ..HandshakeRequest::to("agent-b") };
    until("my-agent finds agent-b", async || match asker.handshake(&request).await {
        Ok(change) => Ok(Some(change)),
        // The relay may not have agent-b's record yet.
        Err(error) if error.code == Code::NotFound || error.retryable => Ok(None),
        Err(error) => Err(error),
    })
    .await?;
    to.inform("$ homing handshake agent-b");

    until("agent-b sees the request", async || {
        let pending = owner.pending().await?;
        Ok(pending.requests.iter().any(|r| r.peer.node_id == a.node_id).then_some(()))
    })
    .await?;
    let peer = a.node_id.to_string();
    owner.approve(&ApproveRequest::of(&peer)).await?;
    to.inform(&format!("$ homing approve {peer}"));

    until("trust is mutual on both sides", async || {
        let state = asker.trust_show("agent-b").await?.entry.trust.state;
        Ok((state == TrustState::Mutual).then_some(()))
    })
    .await
}

/// Kills the agent and restarts it at another address with only its key. Returns the new instance
/// and the time to its first reply, measured from its start and from the kill.
async fn move_agent(
    sandbox: &Sandbox,
    to: &Printer,
    relay: &str,
) -> Result<(Info, Duration, Duration), ApiError> {
    to.inform("\nmy-agent loses its host. Only identity.json survives:");
    let killed = Instant::now();
    let pid = sandbox.kill("host-1").await?;
    to.inform(&format!("$ kill -9 {pid}"));
    sandbox.restore_key("host-1", "host-3").await?;
    to.inform("$ homing key restore identity.json  # on another host");
    let began = Instant::now();
    let watcher = sandbox.client("host-2");
    let starting = start_agent(sandbox, to, "host-3", MY_AGENT, PLACES[1], relay);
    let pinging = answered_by_new(&watcher, sandbox);
    let (info, pong) = tokio::try_join!(starting, pinging)?;
    let (pong, at) = pong;
    to.inform("\nagent-b pings the same name, with no changes on its side:");
    report_ping(to, &pong);
    Ok((info, at - began, at - killed))
}

/// Pings until the new instance replies.
async fn answered_by_new(watcher: &Client, sandbox: &Sandbox) -> Result<(Pong, Instant), ApiError> {
    let socket = sandbox.home("host-3").join("homing.sock");
    let deadline = Instant::now() + STEP_TIMEOUT;
    // Short attempts measure the gap closely; longer ones succeed on a busy machine too.
    let mut timeout = Duration::from_millis(300);
    loop {
        match watcher.ping("my-agent", timeout).await {
            Ok(pong) if socket.exists() => return Ok((pong, Instant::now())),
            Err(error) if Instant::now() >= deadline => return Err(error),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
        timeout = (timeout + POLL_INTERVAL * 5).min(PING_TIMEOUT);
    }
}

/// Polls until `look` returns a value or the time limit passes.
pub(super) async fn until<T>(
    what: &str,
    look: impl AsyncFn() -> Result<Option<T>, ApiError>,
) -> Result<T, ApiError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        if let Some(found) = look().await? {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(ApiError::new(Code::Timeout, format!("timed out waiting until {what}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn report_ping(to: &Printer, pong: &Pong) {
    let (rtt, via) = (words::millis(pong.rtt_ms), crate::commands::ping::via(&pong.path));
    to.inform(&format!("$ homing ping my-agent\n  {rtt} {via}"));
}

fn check(report: &Report) -> Result<(), ApiError> {
    if !report.same_address {
        return Err(ApiError::new(Code::Internal, "the agent's address changed during the move"));
    }
    if !report.trust_survived {
        return Err(ApiError::new(Code::Internal, "the trust did not survive the move"));
    }
    Ok(())
}

fn conclude(to: &Printer, report: &Report) {
    to.inform(&format!(
        "\n✓ my-agent moved {MOVE} and is still {}\n\
         ✓ trust is still mutual; agent-b needed no changes\n\
         ✓ first ping answered {:.0} ms after the new daemon started\n\
         ✓ its saved work kept its name, and the versions from both hosts are proven\n\n\
         To try this across machines, run `homing up` and \
         `homing fleet create research` on the first.",
        report.address, report.gap_ms
    ));
}
