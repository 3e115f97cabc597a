//! The part of the demo that shows the DHT, a lasting name and the audit log across the move.
//!
//! Apart from the lookup, each step runs the command that it prints.

use homing_api::agent::Info;
use homing_api::{ApiError, Code};
use homing_types::Wall;
use serde::Serialize;
use serde_json::Value;

use super::Printer;
use super::sandbox::{STEP_TIMEOUT, Sandbox, internal_error};
use super::steps::until;
use crate::render::words;

/// The job's saved state on its first and on its second host.
const STATES: [&str; 2] = ["step 1\n", "step 2\n"];
const PUBLISH: &str = "publish model --file state --keepers agent-b --wait";

/// What `homing.demo/v1` says about these steps.
#[derive(Debug, Serialize)]
pub(super) struct Findings {
    /// The nodes of the DHT that returned the moved agent's record.
    dht_replicas: u32,
    /// The IPNS name of the saved state, on both hosts.
    ipns: String,
    /// The versions whose proofs were verified.
    proven_versions: usize,
}

/// Publishes the first version, and returns its IPNS name.
pub(super) async fn save_state(sandbox: &Sandbox, to: &Printer) -> Result<String, ApiError> {
    to.inform("\nmy-agent saves its work under a lasting name, and agent-b keeps a copy:");
    publish(sandbox, to, "host-1", STATES[0]).await
}

/// Finds the agent that has moved at `moved_at`, resumes its work, and proves both versions.
pub(super) async fn resume(
    sandbox: &Sandbox,
    to: &Printer,
    a: &Info,
    ipns: String,
    moved_at: Wall,
) -> Result<Findings, ApiError> {
    let dht_replicas = look_up(sandbox, to, a, moved_at).await?;

    to.inform("\nmy-agent gets its work back, and saves the next version under the same name:");
    sandbox.run("host-3", "fetch model -o state").await?;
    let state = std::fs::read_to_string(sandbox.workdir("host-3")?.join("state"));
    if state.map_err(|e| internal_error("the saved state", &e))? != STATES[0] {
        return Err(ApiError::new(Code::Internal, "the saved state changed during the move"));
    }
    to.inform(&format!("$ homing fetch model -o state\n  {}", STATES[0].trim_end()));
    if publish(sandbox, to, "host-3", STATES[1]).await? != ipns {
        return Err(ApiError::new(Code::Internal, "the IPNS name changed during the move"));
    }

    let proven_versions = prove(sandbox, to, a).await?;
    Ok(Findings { dht_replicas, ipns, proven_versions })
}

/// Publishes a version, and returns its IPNS name.
async fn publish(
    sandbox: &Sandbox,
    to: &Printer,
    host: &str,
    state: &str,
) -> Result<String, ApiError> {
    let file = sandbox.workdir(host)?.join("state");
    std::fs::write(file, state).map_err(|e| internal_error("the saved state", &e))?;
    let ipns = text(&sandbox.run(host, PUBLISH).await?, "ipns")?;
    to.inform(&format!("$ homing {PUBLISH}\n  IPNS name  {ipns}"));
    Ok(ipns)
}

/// agent-b stores nothing for the DHT, so the record can only come from other nodes.
async fn look_up(
    sandbox: &Sandbox,
    to: &Printer,
    a: &Info,
    moved_at: Wall,
) -> Result<u32, ApiError> {
    let client = sandbox.client("host-2");
    let found = until("the DHT has my-agent's new record", async || {
        let found = client.dht_lookup("my-agent", STEP_TIMEOUT).await?;
        let mut records = found.values.iter().filter(|it| it.peer.node_id == a.node_id);
        let is_new = records.any(|record| record.issued.0 >= moved_at);
        Ok((is_new && found.requests > 0).then_some(found))
    })
    .await?;
    to.inform(&format!(
        "\nThe DHT has its new record too:\n$ homing dht lookup my-agent\n  {}, from {} in {}",
        a.address,
        words::count(found.replicas, "node"),
        words::millis(found.elapsed_ms)
    ));
    Ok(found.replicas)
}

/// Has an outsider verify the proof of each version, and returns their number.
async fn prove(sandbox: &Sandbox, to: &Printer, a: &Info) -> Result<usize, ApiError> {
    let versions = until("the history covers both hosts", async || {
        let history = sandbox.run("host-3", "audit history model").await?;
        let read = |it: &Value| Some((it["index"].as_u64()?, text(&it["fact"], "value").ok()?));
        let entries = history["entries"].as_array().into_iter().flatten();
        let versions: Vec<_> = entries.filter_map(read).collect();
        Ok((versions.len() == STATES.len()).then_some(versions))
    })
    .await?;

    to.inform("\nIts history covers both hosts, and anyone can verify it offline:");
    to.inform("$ homing audit history model");
    for (entry, value) in &versions {
        to.inform(&format!("  entry {entry:<3} {value}"));
    }

    for (entry, value) in &versions {
        let command = format!("audit prove {entry} --to proof.json");
        sandbox.run("host-3", &command).await?;
        let (from, auditor) = (sandbox.workdir("host-3")?, sandbox.workdir("auditor")?);
        std::fs::rename(from.join("proof.json"), auditor.join("proof.json"))
            .map_err(|e| internal_error("the proof", &e))?;
        let proven = sandbox.run("auditor", "verify proof.json").await?;
        if text(&proven, "owner")? != a.node_id.to_string()
            || proven["entry"]["fact"]["value"] != *value
        {
            return Err(ApiError::new(
                Code::Internal,
                format!("entry {entry} proves another fact"),
            ));
        }
        to.inform(&format!("$ homing {command} && homing verify proof.json"));
    }

    Ok(versions.len())
}

fn text(document: &Value, field: &str) -> Result<String, ApiError> {
    let text = document[field].as_str().map(str::to_owned);
    text.ok_or_else(|| internal_error(field, &"it is missing from a command's result"))
}
