//! A database that another program has locked delays or refuses changes but never stops the node.

use homing_api::Code;
use homing_api::peers::AliasRequest;
use homing_node::Node;
use homing_testing::{WAIT_LIMIT, until_async};

use crate::node::common::{self, establish_trust, pair, ping};

fn alias(name: &str) -> AliasRequest {
    AliasRequest { name: name.parse().unwrap(), peer: Some("agent-b".into()) }
}

fn reports_lock(node: &Node) -> bool {
    node.health().iter().any(|item| item.code == "store_failed" && item.text.contains("locked"))
}

#[tokio::test]
async fn a_short_lock_is_waited_out_and_a_long_one_refuses_changes_until_it_ends() {
    let (home_a, home_b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (a, b) = pair(home_a.path(), home_b.path()).await;
    establish_trust(&a, &b).await;
    let backup = rusqlite::Connection::open(a.home().database()).unwrap();
    backup.execute_batch("BEGIN IMMEDIATE").unwrap();
    let (delayed, ()) = tokio::join!(a.set_alias(alias("delayed")), async {
        until_async("the lock is reported", || async { reports_lock(&a) }).await;
        backup.execute_batch("ROLLBACK").unwrap();
    });
    delayed.unwrap();

    backup.execute_batch("BEGIN IMMEDIATE").unwrap();
    for (name, message) in [("pending", "not saved yet"), ("refused", "cannot save")] {
        let error = a.set_alias(alias(name)).await.unwrap_err();
        assert!(error.code == Code::Timeout && error.message.contains(message), "{error:?}");
    }
    ping(&b, &a).await.unwrap();
    drop(backup);
    until_async("the condition clears", || async { !reports_lock(&a) }).await;

    a.stop().await.unwrap();
    let a = common::start(home_a.path(), "agent-a").await;
    let names = a.aliases().await.unwrap().names;
    let saved = |name| names.iter().any(|entry| entry.name.as_str() == name);
    assert_eq!(["delayed", "pending", "refused"].map(saved), [true, true, false]);
    a.stop().await.unwrap();
    b.stop().await.unwrap();
}

#[tokio::test]
async fn a_damaged_database_stops_the_node_with_the_cause() {
    let (home_a, home_b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (a, b) = pair(home_a.path(), home_b.path()).await;
    establish_trust(&a, &b).await;
    let database = rusqlite::Connection::open(a.home().database()).unwrap();
    database.execute_batch("BEGIN IMMEDIATE; DROP TABLE aliases; COMMIT").unwrap();
    a.set_alias(alias("boss")).await.unwrap_err();
    let end = tokio::time::timeout(WAIT_LIMIT, a.stopped()).await.unwrap().unwrap_err();
    assert!(end.why.as_ref().unwrap().contains("damaged"), "{end:?}");
    assert_eq!(a.info().await.unwrap_err(), end, "later requests report the same cause");
    b.stop().await.unwrap();
}
