//! Chooses what the next transaction anchors: the log's listing, then updates, then a checkpoint.

use std::time::Duration;

use super::EvmAnchor;
use crate::journal::{SentTransaction, Subject};
use crate::limits::IDLE_INTERVAL;
use crate::{AnchorError, Journal, Point};

/// Journal key: the list of the agent's logs has named this one.
const LISTED: &str = "listed";

/// What a round has to do.
pub(super) enum Choice {
    Send(Subject),
    /// Nothing is due before this time has passed.
    Wait(Duration),
}

impl EvmAnchor {
    /// Chooses among what is not anchored at block `head`. `before` is this nonce's earlier
    /// transaction, whose kind stays due.
    pub(super) async fn choose(
        &self,
        journal: &mut Journal,
        head: u64,
        before: Option<&SentTransaction>,
        now_ms: u64,
    ) -> Result<Choice, AnchorError> {
        let mut wait = IDLE_INTERVAL;
        let mut is_due = |journal: &Journal, points: bool| -> Result<bool, AnchorError> {
            let remaining = journal.until_due(points, self.config.interval, now_ms)?;
            wait = wait.min(remaining);
            let is_begun =
                before.is_some_and(|it| matches!(it.subject, Subject::Point(_)) == points);
            Ok(is_begun || remaining.is_zero())
        };
        let mut subject = self.next_updates(journal, before)?;
        if subject.is_none() || !is_due(journal, false)? {
            subject = self.next_point(journal, head).await?.map(Subject::Point);
            if subject.is_some() && !is_due(journal, true)? {
                subject = None;
            }
        }
        let Some(subject) = subject else { return Ok(Choice::Wait(wait)) };
        Ok(Choice::Send(self.missing_listing(journal, head).await?.map_or(subject, Subject::Point)))
    }

    fn next_updates(
        &self,
        journal: &Journal,
        before: Option<&SentTransaction>,
    ) -> Result<Option<Subject>, AnchorError> {
        let first = journal.reached(false, false)?;
        let end = match before.map(|it| it.subject) {
            Some(Subject::Updates { first: again, last }) if again == first => last + 1,
            _ => journal.updates_wanted()?,
        };
        let end = end.min(first + self.batch);
        Ok((first < end).then(|| Subject::Updates { first, last: end - 1 }))
    }

    /// Returns the newest checkpoint if it is ahead of the size and root prefix on the chain.
    async fn next_point(
        &self,
        journal: &mut Journal,
        head: u64,
    ) -> Result<Option<Point>, AnchorError> {
        let Some((newest, _)) = journal.newest_point()? else { return Ok(None) };
        let (size, root) = self.chain.tip(self.chain.origin, head).await?;
        if size > newest.size {
            return Err(AnchorError::Behind { anchored: size, own: newest.size });
        }
        if journal.root_at(size)?.is_some_and(|own| own[..24] != root) {
            return Err(AnchorError::Fork { size });
        }
        Ok((newest.size > size).then_some(newest))
    }

    /// Returns the checkpoint that names this log among its agent's, unless the chain has one.
    ///
    /// The contract shows only the latest. An earlier log with an anchor was listed by its own host,
    /// and a log that has no anchor yet is looked up again, in case of a reorg.
    async fn missing_listing(
        &self,
        journal: &mut Journal,
        head: u64,
    ) -> Result<Option<Point>, AnchorError> {
        let Some(listing) = self.listing else { return Ok(None) };
        let has_anchor = journal.recorded(true)? + journal.recorded(false)? > 0;
        if has_anchor && (self.has_ended || journal.number(LISTED)? > 0) {
            return Ok(None);
        }
        let (size, root) = self.chain.tip(listing.list.into(), head).await?;
        let is_listed = root == self.chain.origin[..24];
        journal.set_number(LISTED, is_listed.into())?;
        let size = listing.begun_ms.max(size.saturating_add(1));
        Ok((!is_listed).then_some(Point { size, root: self.chain.origin.0 }))
    }

    /// Returns the origin under which a checkpoint goes. No tree has its log's origin as its root.
    pub(super) fn origin_of(&self, point: Point) -> [u8; 32] {
        let listing = self.listing.filter(|_| point.root == self.chain.origin);
        listing.map_or(self.chain.origin.0, |listing| listing.list)
    }
}
