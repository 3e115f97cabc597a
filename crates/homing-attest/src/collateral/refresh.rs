//! Brings the cache up to date from the vendors' services.

use std::collections::VecDeque;

use homing_types::Wall;
use serde::Serialize;

use super::services::{FetchError, Services};
use super::{Cache, CacheError, Collateral, Kind, Query, Sources};
use crate::error::printable;
use crate::{Roots, nvidia};

/// The outcome of a refresh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RefreshReport {
    /// The number of items that were downloaded.
    pub fetched: usize,
    /// The number of items that were recent enough to keep.
    pub current: usize,
    /// One message for each item that could not be fetched. Its cached version is kept.
    pub failures: Vec<String>,
}

/// Fetches the collateral that [`Cache::remember`] recorded, unless the cached copy is recent.
pub async fn refresh(
    cache: &Cache,
    sources: &Sources,
    roots: &Roots,
    now: Wall,
) -> Result<RefreshReport, CacheError> {
    Refresh { sources, roots, force: false, progress: &|_| {} }.run(now, cache).await
}

/// A refresh with options.
pub struct Refresh<'a> {
    /// The services to ask.
    pub sources: &'a Sources,
    /// The roots that a RIM must chain to before the status of its certificates is requested.
    pub roots: &'a Roots,
    /// Whether to fetch recent items too.
    pub force: bool,
    /// Receives a note before each download and each pause.
    pub progress: &'a (dyn Fn(&str) + Sync),
}

impl Refresh<'_> {
    /// Fetches and stores each item in turn. One failure does not stop the others.
    pub async fn run(&self, now: Wall, cache: &Cache) -> Result<RefreshReport, CacheError> {
        let mut known = cache.load()?;
        let (mut queue, mut done) = (VecDeque::from(cache.queries()?), Vec::new());
        let mut services = Services::new(self.sources, self.progress);
        let mut report = RefreshReport::default();

        while let Some(query) = queue.pop_front() {
            if done.contains(&query) {
                continue;
            }

            if self.force || query.is_due(now, &known) {
                (self.progress)(&format!("fetching {query}"));
                match services.fetch(&query).await.and_then(|body| self.accept(now, &query, &body))
                {
                    Ok(answer) => {
                        cache.store(&answer)?;
                        known.merge(answer);
                        report.fetched += 1;
                    }
                    Err(error) => {
                        report.failures.push(printable(&format!("cannot fetch {query}: {error}")))
                    }
                }
            } else {
                report.current += 1;
            }

            // A current item may still lack what it depends on, so its follow-ups are queued too.
            queue.extend(query.follow_ups(&known));
            done.push(query);
        }

        Ok(report)
    }

    /// Checks that a response answers the query and has not expired.
    fn accept(&self, now: Wall, query: &Query, body: &[u8]) -> Result<Collateral, FetchError> {
        let answer = Collateral::parse(body)?;
        let item =
            query.answers(&answer).next().ok_or(FetchError::Missing("the requested item"))?;
        // A service may issue the item while the refresh is running.
        let now = now.max(item.valid_from);
        item.check_current(now)?;
        if item.kind == Kind::Rim {
            nvidia::check_rim_signer(item.bytes(), self.roots, now)?;
        }
        Ok(answer)
    }
}
