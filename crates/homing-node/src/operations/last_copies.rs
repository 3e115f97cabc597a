//! Plans the operations that can delete the last copy of a reference's content.

use homing_api::references::{Reference, ReferenceState};
use homing_api::{ApiError, Plan};
use homing_content::content::keepers::content_in;
use homing_core::io::ReferenceKey;
use homing_types::ContentId;

use crate::node::Node;

impl Node {
    /// Plans to remove content from this agent's store.
    pub(super) async fn plan_removal(&self, cid: ContentId) -> Result<Plan, ApiError> {
        let mut plan = Plan::on(&cid.to_string());
        if !self.shared.content.has_all(cid).await {
            return Ok(plan);
        }
        plan.change(format!("remove {cid}"));

        // A full disk can keep the list from being made, and must not stop a removal that makes room.
        let references = self.references().await.map_or_default(|list| list.references);
        for reference in references.iter().filter(|reference| content_of(reference) == Some(cid)) {
            if reference.keepers.iter().all(|keeper| keeper.holds_until.is_none()) {
                plan.deletes.push(format!(
                    "the content of {}, which no keeper is known to have",
                    reference.reference
                ));
            }
        }
        Ok(plan)
    }

    /// Plans to withdraw a reference, or to stop keeping it. Either deletes its content, unless another
    /// reference has the same.
    pub(super) async fn plan_release(
        &self,
        key: &ReferenceKey,
        change: String,
    ) -> Result<Plan, ApiError> {
        let now = self.now();
        let views = self.query(move |agent| agent.references(now)).await?;
        let value_of = |view: &homing_core::io::ReferenceView| {
            let reference = view.reference.as_ref().filter(|_| !view.is_withdrawn())?;
            Some(reference.record.value_text())
        };
        let Some(view) = views.iter().find(|view| view.key == *key) else {
            return Ok(Plan::on(&()));
        };
        let value = value_of(view);
        let mut plan = Plan::on(&value);
        if value.is_some() || !view.own {
            plan.change(change);
        }

        let Some(cid) = value.as_deref().and_then(content_in) else { return Ok(plan) };
        let content = &self.shared.content;
        let is_stored = content.has_all(cid).await || content.has_keepers(view);
        let has_other_name = views
            .iter()
            .any(|other| other.key != *key && other.own == view.own && value_of(other) == value);
        if is_stored && !has_other_name {
            let place = if view.own { "here and at its keepers" } else { "here" };
            plan.deletes.push(format!("its content {cid} and the earlier versions, {place}"));
        }
        Ok(plan)
    }
}

/// Returns the content that a reference leads to, while it lasts.
fn content_of(reference: &Reference) -> Option<ContentId> {
    if matches!(reference.state, ReferenceState::Expired | ReferenceState::Withdrawn) {
        return None;
    }
    content_in(reference.value.as_deref()?)
}
