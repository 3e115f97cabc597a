//! Loads a large gossip table in the background, so that startup time does not depend on its size.
//!
//! Every stored record is verified again, which takes seconds on a public node. The store loads the
//! first [`STARTUP_ROWS_MAX`] rows; this module reads the table page by page once the agent runs.

use std::path::{Path, PathBuf};

use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_home::store::STARTUP_ROWS_MAX;
use homing_os::boxed;
use homing_types::{Record, UnverifiedRecord};
use rusqlite::{Connection, OpenFlags};
use tokio::sync::mpsc;

/// Rows handed to the agent at once.
const PAGE_ROWS: u32 = 256;

type Page = Vec<(Record, bool)>;

/// Restores the table, or returns early when the agent stops.
#[boxed]
pub async fn run(database: PathBuf, agent: AgentHandle) {
    let (sender, mut pages) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = read(&database, &sender) {
            tracing::warn!(%error, "cannot load the gossip table; peers will refill it");
        }
    });
    while let Some(page) = pages.recv().await {
        if agent.raw_command(Command::RestoreGossip(page)).await.is_err() {
            return;
        }
    }
}

fn read(database: &Path, pages: &mpsc::Sender<Page>) -> rusqlite::Result<()> {
    let connection = Connection::open_with_flags(database, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let sql = "SELECT 1 FROM gossip_entries LIMIT 1 OFFSET ?1";
    if !connection.prepare(sql)?.exists([STARTUP_ROWS_MAX as i64])? {
        return Ok(());
    }
    let sql = "SELECT node_id, record, local FROM gossip_entries WHERE node_id > ?1
               ORDER BY node_id LIMIT ?2";
    let (mut statement, mut after) = (connection.prepare(sql)?, Vec::<u8>::new());
    loop {
        let rows: Vec<(Vec<u8>, Vec<u8>, bool)> = statement
            .query_map((&after, PAGE_ROWS), |row| row.try_into())?
            .collect::<Result<_, _>>()?;
        let Some((last, ..)) = rows.last() else { return Ok(()) };
        after.clone_from(last);
        let page = rows.iter().filter_map(|(_, bytes, local)| {
            Some((UnverifiedRecord::parse(bytes).ok()?.verify_signature().ok()?, *local))
        });
        if pages.blocking_send(page.collect()).is_err() {
            return Ok(());
        }
    }
}
