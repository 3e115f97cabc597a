//! How a host takes new streams: from its published decisions, and in bursts.

use futures_util::future::try_join_all;
use homing_api::Code;
use homing_api::documents::ApproveRequest;
use homing_api::peers::AliasRequest;
use homing_streams::streams::BACKLOG_MAX;
use homing_testing::WAIT_LIMIT;
use homing_types::Service;

use crate::node::common::{establish_trust, pair};

#[tokio::test]
async fn a_decision_that_was_just_used_ends_with_its_name_and_its_grant() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (a, b) = pair(homes[0].path(), homes[1].path()).await;
    establish_trust(&a, &b).await;
    let service: Service = "raw".parse().unwrap();
    let mut listener = a.listen(service.clone()).unwrap();
    let call = async |peer| b.connect(peer, &service, WAIT_LIMIT).await.map(drop);
    let alias = |peer| AliasRequest { name: "boss".parse().unwrap(), peer };

    b.set_alias(alias(Some("agent-a".into()))).await.unwrap();
    for _ in 0..3 {
        call("boss").await.unwrap();
    }
    b.set_alias(alias(None)).await.unwrap();
    assert_eq!(call("boss").await.unwrap_err().code, Code::NotFound);

    // The lock keeps the new grant from the caller, so the host alone has to refuse.
    let lock = rusqlite::Connection::open(a.home().database()).unwrap();
    for _ in 0..3 {
        call("agent-a").await.unwrap();
    }
    lock.execute_batch("BEGIN IMMEDIATE").unwrap();
    let mut narrower = ApproveRequest::of("agent-b".to_owned());
    narrower.services = Some(vec!["other".parse().unwrap()]);
    let earlier = listener.accept().await.unwrap();
    let _ = tokio::join!(a.approve(narrower), async {
        earlier.severed().await;
        assert_eq!(call("agent-a").await.unwrap_err().code, Code::ScopeDenied);
        lock.execute_batch("ROLLBACK").unwrap();
    });
    tokio::try_join!(a.stop(), b.stop()).unwrap();
}

#[tokio::test]
async fn streams_beyond_the_backlog_wait_for_their_listener_and_hold_up_no_other_service() {
    const EXTRA: usize = 300;
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (a, b) = pair(homes[0].path(), homes[1].path()).await;
    establish_trust(&a, &b).await;
    let [slow, other] = ["slow", "other"].map(|name| name.parse::<Service>().unwrap());
    let mut listener = a.listen(slow.clone()).unwrap();
    let _other = a.listen(other.clone()).unwrap();
    let burst =
        |count: usize| try_join_all((0..count).map(|_| b.connect("agent-a", &slow, WAIT_LIMIT)));

    let queued = burst(BACKLOG_MAX).await.unwrap();
    let (waited, ()) = tokio::join!(burst(EXTRA), async {
        for _ in 0..10 {
            b.connect("agent-a", &other, WAIT_LIMIT).await.unwrap();
        }
        for _ in 0..BACKLOG_MAX + EXTRA {
            listener.accept().await.unwrap();
        }
    });
    drop((queued, waited.unwrap()));
    assert!(a.metrics().await.unwrap().contains("streams_refused_total 0\n"));
    tokio::try_join!(a.stop(), b.stop()).unwrap();
}
