//! Implements `dht.decide`: the network owner's agent picks the DHT mode from its measurements.
//!
//! Once a minute, the size and session estimates are passed to [`Advisor`], and any recommendation
//! is published. Other nodes pick it up in [`super::dht_setting`].

use std::time::Duration;

use homing_api::references::PublishReference;
use homing_core::dht::setting::{Advisor, Measured, SETTING_NAME};

use crate::node::Node;

/// The sampling interval, shortened if the configured hold time is short.
const LOOK_EVERY: Duration = Duration::from_secs(60);

impl Node {
    /// Runs the mode selection until shutdown, if it is enabled.
    pub(crate) async fn decide_dht_mode(self) {
        let Some(patience) = self.shared.config.dht.decide_after else { return };
        let mut advisor = Advisor::new(patience);
        loop {
            tokio::select! {
                _ = self.ended() => return,
                () = tokio::time::sleep(LOOK_EVERY.min(patience / 2)) => {}
            }
            self.look_at_churn(&mut advisor).await;
        }
    }

    async fn look_at_churn(&self, advisor: &mut Advisor) {
        let Ok((Some(view), _)) = self.dht_numbers().await else { return };
        let now = self.shared.clock.mono();
        let (size, session) = (view.network_size, view.session);
        let measured = Measured { size, session, deaths: view.stats.evicted };
        let Some(mode) = advisor.observe(&measured, view.mode, now) else { return };
        let (value, session_s) = (mode.setting(), session.as_secs());
        tracing::info!(%value, size, session_s, "selected the network's DHT mode");
        let name = SETTING_NAME.to_owned();
        let request =
            PublishReference { name, value, lifetime_s: None, ttl_s: None, keepers: None };
        if let Err(error) = self.publish_reference(request).await {
            tracing::warn!(%error, "failed to publish the DHT mode");
        }
    }
}
