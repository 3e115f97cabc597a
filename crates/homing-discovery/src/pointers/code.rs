//! Finds the agent behind a code.

use homing_api::{ApiError, Code, HOMING};
use homing_core::{Agent, Failure};
use homing_os::boxed;
use homing_types::NodeId;
use homing_types::pointer::{Pointer, PointerKey};
use tokio::time::{sleep, timeout};

use super::Pointers;
use super::limits::{MEETING_MAX, MEETING_POLL};

impl Pointers {
    /// Connects to the agent that has this code, and returns its identity.
    #[boxed]
    pub async fn identify(&self, key: PointerKey) -> Result<NodeId, ApiError> {
        let Some(own) = self.agent.query(Agent::pointer_key).await? else {
            return Err(ApiError::new(Code::Usage, "a code works only on the public relays")
                .why("this agent does not contact them unless it is told to")
                .hint(format!("{HOMING} restart --relay public")));
        };
        if own == key {
            return Err(self.agent.explain("the code", &Failure::Myself).await);
        }
        let mut obstacle = unavailable("it does not answer".to_owned());
        let found = timeout(MEETING_MAX, self.search(key, &mut obstacle)).await;
        let peer = found.map_err(|_| obstacle)?;
        let now = self.agent.now();
        let named = self.agent.query(move |agent| agent.peer(now, peer).record?.pointer_key());
        // Anyone can point at somebody else's instance.
        if named.await? != Some(key) {
            let message = "the code leads to an agent that has another code";
            return Err(ApiError::new(Code::SignatureInvalid, message)
                .hint("ask for the code again; on the peer: homing info --code"));
        }
        Ok(peer)
    }

    /// Keeps trying, because an agent that has just started may not have published yet.
    async fn search(&self, key: PointerKey, obstacle: &mut ApiError) -> NodeId {
        loop {
            match self.server.fetch(key).await {
                Err(cause) => *obstacle = unavailable(cause),
                Ok(None) => *obstacle = absent(Code::NotFound, "no agent has published this code"),
                Ok(Some((pointer, _))) => {
                    *obstacle =
                        absent(Code::PeerOffline, "the agent with this code does not answer");
                    let met = tokio::select! {
                        met = self.meet(pointer.clone()) => met,
                        () = self.until_replaced(key, &pointer) => continue,
                    };
                    if let Some(peer) = met {
                        return peer;
                    }
                }
            }
            sleep(MEETING_POLL).await;
        }
    }

    async fn until_replaced(&self, key: PointerKey, old: &Pointer) {
        loop {
            sleep(MEETING_POLL).await;
            if let Ok(Some((new, _))) = self.server.fetch(key).await
                && new.instance != old.instance
            {
                return;
            }
        }
    }
}

fn absent(code: Code, message: &str) -> ApiError {
    ApiError::new(code, message)
        .hint("check that it runs with --relay public; on that machine: homing doctor")
}

fn unavailable(cause: String) -> ApiError {
    ApiError::new(Code::RelayUnavailable, "the lookup server is unavailable")
        .why(cause)
        .hint("try again, or use the ticket that `homing info --ticket` prints on the peer")
}
