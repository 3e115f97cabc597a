//! Tells the agent which addresses the setting `public_address` stands for.

use std::net::SocketAddr;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_home::config::PublicAddress;
use homing_os::boxed;

/// How often a name is resolved again. That is the usual lifetime of a dynamic DNS record.
const REFRESH: Duration = Duration::from_secs(60);
/// A name of a whole fleet may have many addresses, and a record has room for few.
const ADDRESSES_MAX: usize = 2;

/// Follows the setting until shutdown.
#[boxed]
pub async fn run(agent: AgentHandle, setting: PublicAddress) {
    let mut is_failing = false;
    loop {
        let found = homing_http::dial::look_up(&setting.host).await;
        if let Err(error) = &found
            && !is_failing
        {
            tracing::warn!(%error, "public_address does not resolve; retrying");
        }
        is_failing = found.is_err();
        if let Ok(found) = found {
            let mut all: Vec<_> =
                found.iter().map(|it| SocketAddr::new(it.ip(), setting.port)).collect();
            all.sort_unstable();
            all.truncate(ADDRESSES_MAX);
            if agent.raw_command(Command::SetPublicAddresses(all)).await.is_err() {
                return;
            }
        }
        if setting.name().is_none() {
            return;
        }
        tokio::time::sleep(REFRESH).await;
    }
}
