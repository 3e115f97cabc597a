//! Reads what a chain has of one agent, for comparing it with a history.

use std::collections::BTreeSet;

use homing_anchor::evm::Search;
use homing_anchor::limits::LAG_BLOCKS_MAX;
use homing_anchor::{AnchorError, LogListing, origin_hash};
use homing_core::audit::history::ProvenVersions;
use homing_types::Wall;

use super::comparison::{ChainView, accounts, compare, unknown_logs, versions};
use super::log::POLL;

/// How often the newest blocks are read again, because a node that is behind may have answered.
const REREADS_MAX: usize = 4;

/// Searches from block `from`, or else from when the first log began. `on_progress` gets the
/// numbers of blocks that have been read and that there are to read.
///
/// # Errors
/// [`AnchorError`].
pub async fn search(
    rpc: &str,
    contract: [u8; 20],
    from: Option<u64>,
    logs: &[ProvenVersions],
    mut on_progress: impl FnMut(u64, u64),
) -> Result<ChainView, AnchorError> {
    let search = Search::begin(rpc, contract).await?;
    let (newest, newest_ms) = search.newest();
    let begun = logs.iter().map(|log| log.begun.0);
    let published = versions(logs).into_iter().map(|(_, _, update)| update.timestamp.0);
    let (first, latest) = (begun.clone().min(), begun.chain(published).max());
    let from = match from {
        Some(block) => block,
        None => search.block_before(first.unwrap_or(0), latest.unwrap_or(0)).await?,
    };

    let mut origins: Vec<_> = logs.iter().map(|log| origin_hash(&log.origin)).collect();
    origins.extend(
        logs.first().and_then(|log| LogListing::of(&log.origin)).map(|listing| listing.list),
    );
    let mut report = |block: u64| on_progress(block - from, newest - from);
    let mut records = search.of_origins(&origins, from, &mut report).await?;

    // A node that lags omits events without an error. So the newest blocks are read again until the
    // events include the latest anchor that the contract knows.
    let mut rereads = 0;
    let accounts = loop {
        let accounts = accounts(logs, &records);
        let mut is_whole = true;
        // The last two origins are those of the last log and of the list.
        for (account, origin) in accounts
            .iter()
            .flat_map(|account| origins.iter().rev().take(2).map(move |origin| (account, origin)))
        {
            is_whole &= search.has_latest(&records, *account, *origin).await?;
        }

        if is_whole {
            break accounts;
        }
        if rereads == REREADS_MAX {
            return Err(search.lacks_events());
        }

        rereads += 1;
        tokio::time::sleep(POLL).await;
        let tail = newest.saturating_sub(LAG_BLOCKS_MAX).max(from);
        records.retain(|record| record.block < tail);
        records.extend(search.of_origins(&origins, tail, drop).await?);
    };

    // Anyone can write events for any origin, so only those of the agent's accounts count.
    records.retain(|record| accounts.contains(&record.account));

    // A later log is a gap whatever it holds. An earlier one may have been lost with its host.
    let mut lost = unknown_logs(logs, &records);
    lost.retain(|log| !log.is_later);
    if let Some(first) = lost.first() {
        let origins: Vec<_> = lost.iter().map(|log| log.origin).collect();
        let theirs = search.of_origins(&origins, first.block, &mut report).await?;
        records.extend(theirs.into_iter().filter(|record| accounts.contains(&record.account)));
    }

    // The time of each block costs a request, so only those that anchor a version are asked for.
    let mut view =
        ChainView { records, newest, newest_time: Wall(newest_ms), ..ChainView::default() };
    let blocks: BTreeSet<_> =
        compare(logs, Some(&view)).anchors.values().map(|anchor| anchor.block).collect();
    for block in blocks {
        view.times.extend(search.time_of(block).await?.map(|time| (block, Wall(time))));
    }

    Ok(view)
}
