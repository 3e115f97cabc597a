//! Tests look-ups with a resolver that answers when told, and connections on loopback.

use std::sync::mpsc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::*;

/// Returns a name whose look-ups each wait for one answer from the channel.
fn name() -> (Name, mpsc::Sender<Vec<SocketAddr>>) {
    let (answer, answers) = mpsc::channel();
    let answers = Mutex::new(answers);
    (Name::new(move || answers.lock().recv().unwrap_or_default()), answer)
}

fn addresses(ips: &str) -> Vec<SocketAddr> {
    ips.split(' ').map(|ip| SocketAddr::new(ip.parse().unwrap(), 0)).collect()
}

#[tokio::test]
async fn a_look_up_outlives_its_caller_and_serves_the_next() {
    let (name, answer) = name();
    for _ in 0..3 {
        assert!(name.addresses(STALE_MAX).now_or_never().is_none());
    }
    answer.send(addresses("127.0.0.1")).unwrap();
    assert_eq!(name.addresses(STALE_MAX).await.unwrap(), addresses("127.0.0.1"));
}

#[tokio::test]
async fn the_last_good_addresses_stand_in_unless_they_are_too_old() {
    let (name, answer) = name();
    answer.send(addresses("127.0.0.1")).unwrap();
    let good = name.addresses(STALE_MAX).await.unwrap();
    name.expire();
    assert_eq!(name.addresses(Duration::MAX).await.unwrap(), good, "while the resolver hangs");
    drop(answer);
    assert_eq!(name.addresses(Duration::ZERO).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    assert_eq!(name.addresses(Duration::MAX).await.unwrap(), good, "after it has failed");
    assert!(name.report().is_failing);
}

#[tokio::test]
async fn a_late_answer_leads_to_a_host_that_has_moved() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    let (name, answer) = name();
    answer.send(addresses("::1")).unwrap();
    name.addresses(STALE_MAX).await.unwrap();
    name.expire();
    let answering = async {
        name.addresses(STALE_MAX).await.unwrap();
        answer.send(addresses("127.0.0.1")).unwrap();
    };
    let (stream, ()) = tokio::join!(Dial::default().to_name(&name, server.port()), answering);
    assert_eq!(stream.unwrap().peer_addr().unwrap(), server);
}

#[test]
fn families_alternate_and_later_rounds_take_turns_beside_the_favourite() {
    let all = addresses("::1 ::2 127.0.0.1 127.0.0.2");
    assert_eq!(race::order(&all, None, 0), addresses("::1 127.0.0.1 ::2 127.0.0.2"));
    let rounds = [1, 2, 3].map(|round| race::order(&all, Some(all[3]), round));
    assert_eq!(rounds, ["127.0.0.1 127.0.0.2", "::2 127.0.0.2", "::1 127.0.0.2"].map(addresses));
}
