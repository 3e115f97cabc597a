//! Tests what a stream records, without a connection.

use homing_api::calls::{Call, CallKind, CallOutcome};
use homing_api::peers::PeerSummary;
use homing_call_log::Observer;
use homing_os::clock::Clock;
use homing_types::Address;
use homing_types::permit::Permit;

use super::*;
use crate::calls::Party;

#[derive(Default)]
struct Recorded(Mutex<Vec<Call>>);

impl Observer for Recorded {
    fn on_calls(&self, calls: &[Call]) {
        self.0.lock().extend_from_slice(calls);
    }
}

fn outgoing() -> (Arc<Entry>, Arc<Streams>) {
    let (agent, ..) = AgentHandle::new(NodeId([1; 32]), Clock::start());
    let (streams, permit) = (Streams::new(agent), Arc::new(Permit::whole(true, "grant")));
    let node_id = NodeId([2; 32]);
    let peer = PeerSummary { name: None, address: Address::of(&node_id), node_id };
    let party = Party::new((peer, Vec::new()), permit);
    let calls =
        streams.source(party, &"web".parse().unwrap(), Direction::Out, None, tracing::Span::none());
    (
        Arc::new(Entry::new(
            1,
            InstanceId([3; 32]),
            Protocol::Bytes,
            calls,
            Weak::new(),
            Arc::default(),
        )),
        streams,
    )
}

/// Passes requests and responses over a stream in small pieces. Returns the requests' records.
fn records(talk: &[(&str, &str)]) -> Vec<Call> {
    let ((entry, streams), recorded) = (outgoing(), Arc::new(Recorded::default()));
    streams.calls.observe(recorded.clone());
    for (sent, received) in talk {
        sent.as_bytes().chunks(7).for_each(|piece| entry.watch_sent(piece));
        received.as_bytes().chunks(5).for_each(|piece| entry.watch_received(piece));
    }
    entry.record_end();
    // A log without a writer tells its observers at once.
    let mut calls = recorded.0.lock().clone();
    let stream = calls.pop_if(|call| call.kind == CallKind::Stream);
    let is_served = calls.is_empty() || calls.iter().any(|call| call.outcome == CallOutcome::Ok);
    assert_eq!(stream.is_some(), is_served, "a stream that has served nothing has no record");
    calls
}

fn json(first_line: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{first_line}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

const DELETE: &str = r#"{"id":1,"method":"tools/call","params":{"name":"delete"}}"#;
const REFUSAL: &str =
    r#"{"id":1,"error":{"code":1,"data":{"homing":{"code":"policy_denied","rule":"lab rule 2"}}}}"#;

#[tokio::test]
async fn each_http_request_is_recorded_without_its_query() {
    let calls = records(&[
        ("HEAD /a?key=secret HTTP/1.1\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"),
        (
            "PUT http://me:secret@host/b;id=secret HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc",
            "HTTP/1.1 429 Slow\r\nHoming-Rule: lab rule 1\r\nContent-Length: 2\r\n\r\nno",
        ),
        ("GET /c HTTP/1.1\r\n\r\n", ""),
    ]);
    let seen: Vec<_> = (calls.iter())
        .map(|c| (c.path.as_deref().unwrap(), c.outcome, c.rule.as_deref().unwrap(), c.sent_bytes))
        .collect();
    let expected = [
        ("/a", CallOutcome::Ok, "grant", 0),
        ("/b", CallOutcome::Limited, "lab rule 1", 3),
        ("/c", CallOutcome::Failed, "grant", 0),
    ];
    assert_eq!(seen, expected);
    assert!(!format!("{calls:?}").contains("secret"));
}

#[tokio::test]
async fn a_refused_tool_is_recorded_with_the_peers_rule_on_either_transport() {
    let over_http = [json("POST /mcp HTTP/1.1", DELETE), json("HTTP/1.1 200 OK", REFUSAL)];
    for [sent, received] in [over_http, [DELETE, REFUSAL].map(|line| format!("{line}\n"))] {
        let [call] = &records(&[(&sent, &received)])[..] else { panic!("one record") };
        assert_eq!((call.kind, call.outcome), (CallKind::Tool, CallOutcome::Denied));
        assert_eq!(
            (call.tool.as_deref(), call.rule.as_deref()),
            (Some("delete"), Some("lab rule 2"))
        );
    }
}

#[tokio::test]
async fn other_protocols_have_only_the_record_of_their_stream() {
    assert_eq!(records(&[("SSH-2.0-OpenSSH\r\n", "SSH-2.0-OpenSSH\r\n")]), []);
    assert_eq!(records(&[("GET secret\r\n", "$-1\r\n")]), []);
}

#[tokio::test]
async fn a_stream_becomes_idle_when_traffic_stops() {
    let (entry, idle) = (outgoing().0, Duration::from_millis(200));
    let (talking, began) = (entry.clone(), tokio::time::Instant::now());
    let talk = tokio::spawn(async move {
        for _ in 0..10 {
            talking.sent.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(idle / 4).await;
        }
    });
    entry.idle_for(idle).await;
    assert!(talk.is_finished() && began.elapsed() >= 3 * idle);
}
