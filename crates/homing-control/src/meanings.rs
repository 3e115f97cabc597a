//! Follows a name that was saved, such as a keeper's, to the agent that it was meant for.

use homing_api::{ApiError, Code};
use homing_core::io::{Meaning, PeerRef};
use homing_os::boxed;

use crate::agent::AgentHandle;

impl AgentHandle {
    /// Works like [`Meaning::follow`]. The caller has looked the name up before.
    ///
    /// # Errors
    /// `name_taken` if a stranger has the name, and the agent that was meant is gone.
    #[boxed]
    pub async fn follow_name(
        &self,
        name: &PeerRef,
        saved: Option<&Meaning>,
    ) -> Result<Option<Meaning>, ApiError> {
        let follow = || {
            let (now, name, saved) = (self.now(), name.clone(), saved.cloned());
            self.query(move |agent| Meaning::follow(agent, now, &name, saved.as_ref()))
        };
        let mut followed = follow().await?;
        if let Some(meant) = saved.and_then(|it| it.holder).filter(|_| followed.is_err()) {
            // It may only have been renamed, and this host may not know it yet.
            self.ask_fleets(&PeerRef::NodeId(meant)).await?;
            followed = follow().await?;
        }
        followed.map_err(|stranger| {
            let message =
                format!("the name {name} has passed to another agent, which gets nothing");
            let short = stranger.fmt_short();
            ApiError::new(Code::NameTaken, message)
                .why(format!("{short} is in another role or fleet than the one that was named"))
                .hint(format!("name another keeper, or this one by its node ID: {stranger}"))
        })
    }
}
