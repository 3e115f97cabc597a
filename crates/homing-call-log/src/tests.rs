//! Tests of the call log's files, queries and proofs.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use homing_api::Stamp;
use homing_api::calls::{CallKind, CallOutcome, CallProof, CallQuery, Direction};
use homing_os::clock;
use homing_types::{Mono, NodeId};
use serde_json::{Value, json};

use super::flood::Refusals;
use super::limits::REFUSALS_PER_PEER;
use super::proof::{CallProofError, Inclusion, verify};
use super::query::Filter;
use super::store::Store;
use super::*;

const SMALL: CallsConfig =
    CallsConfig { enabled: true, max_bytes: 256 << 10, max_age: Duration::from_secs(86_400) };
const LARGE: CallsConfig = CallsConfig { max_bytes: 128 << 20, ..SMALL };

type Facts = Arc<Mutex<Vec<Fact>>>;

#[test]
fn filters_select_exactly_the_calls_that_they_name() {
    let home = tempfile::tempdir().unwrap();
    let mut store = Store::open(home.path(), LARGE, None);
    let mut other = call("worker");
    (other.peer, other.peer_name) = (Some(NodeId([0xab; 32])), Some("db-1.research".into()));
    (other.peer_tags, other.tool) = (vec!["db".into()], Some("delete".into()));
    (other.outcome, other.at) = (CallOutcome::Limited, Stamp(Wall(2_000)));
    let mut forged = call("web");
    forged.path = Some(r#"/","outcome":"denied","tool":"delete"#.into());
    forged.outcome = CallOutcome::Failed;
    forged.direction = Direction::Out;
    append(&mut store, [call("web"), other, forged]);
    let address = homing_types::Address::of(&NodeId([0xab; 32])).to_string();
    for (query, expected) in [
        (json!({}), vec![1, 2, 3]),
        (json!({"limit": 1}), vec![3]),
        (json!({"before": 3, "limit": 1}), vec![2]),
        (json!({"denied": true}), vec![2]),
        (json!({"failed": true}), vec![3]),
        (json!({"denied": true, "failed": true}), vec![2, 3]),
        (json!({"tool": "delete"}), vec![2]),
        (json!({"service": "web"}), vec![1, 3]),
        (json!({"service": "web", "direction": "in"}), vec![1]),
        (json!({"direction": "out"}), vec![3]),
        (json!({"service": "we"}), vec![]),
        (json!({"service": "web", "denied": true}), vec![]),
        (json!({"peer": "tag:worker"}), vec![1, 3]),
        (json!({"peer": "DB-1"}), vec![2]),
        (json!({"peer": "db"}), vec![]),
        (json!({"peer": "ababababab"}), vec![2]),
        (json!({"peer": address}), vec![2]),
        (json!({"since": "1970-01-01T00:00:02Z"}), vec![2]),
    ] {
        assert_eq!(ids(home.path(), &query), expected, "{query}");
    }
    let mode = files::active(home.path()).metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

/// Batches hash these bytes, and queries search them.
#[test]
fn lines_keep_their_released_bytes() {
    let lines = concat!(
        r#"{"id":1,"schema":"homing.call/v1","at":"2027-01-15T08:00:00.001Z","direction":"in","#,
        r#""kind":"stream","service":"web","outcome":"ok","received_bytes":0,"sent_bytes":0,"#,
        r#""duration_ms":0.0}"#,
        "\n",
        r#"{"id":2,"schema":"homing.call/v1","at":"2027-01-15T08:00:00.002Z","direction":"out","#,
        r#""kind":"tool","peer":"0101010101010101010101010101010101010101010101010101010101010101","#,
        r#""peer_name":"\"\\\n\u0001é","peer_tags":["a","b"],"service":"","method":"m","path":"/","#,
        r#""tool":"t","prompt":"p","resource":"r","request_id":"1","task":"k","status":429,"#,
        r#""outcome":"limited","error":"e","rpc_code":-32602,"rule":"u","received_bytes":1,"#,
        r#""sent_bytes":18446744073709551615,"duration_ms":0.25,"route":"relayed","trace_id":"a","#,
        r#""span_id":"b","parent_span_id":"c"}"#,
        "\n",
    );
    let home = tempfile::tempdir().unwrap();
    let mut store = Store::open(home.path(), LARGE, None);
    append(&mut store, lines.lines().map(|line| serde_json::from_str(line).unwrap()));
    assert_eq!(std::fs::read_to_string(files::active(home.path())).unwrap(), lines);
}

#[test]
fn a_crash_loses_only_the_torn_line_and_repeats_no_id() {
    let (home, facts) = (tempfile::tempdir().unwrap(), Facts::default());
    let mut store = Store::open(home.path(), LARGE, commit(&facts));
    // These fill several chunks.
    append(&mut store, (0..1_000).map(|_| call("web")));
    let file = std::fs::OpenOptions::new().append(true).open(files::active(home.path()));
    file.unwrap().write_all(b"{\"id\":1001,\"at").unwrap();
    let mut store = Store::open(home.path(), LARGE, commit(&facts));
    store.maintain().unwrap();
    assert_eq!(proven(home.path(), 1_000, &facts).id, 1_000);
    append(&mut store, [call("web")]);
    let found = ids(home.path(), &json!({"limit": 10_000}));
    assert_eq!(found[..1_000], (1..=1_000).collect::<Vec<u64>>());
    assert!(found[1_000] > 1_001, "{}", found[1_000]);
    let text = std::fs::read_to_string(files::active(home.path())).unwrap();
    assert!(text.lines().all(|line| serde_json::from_str::<Call>(line).is_ok()));
    store.close().unwrap();
    std::fs::remove_file(files::active(home.path())).unwrap();
    assert_eq!(Store::open(home.path(), LARGE, None).next_id(), found[1_000] + 1);
}

#[test]
fn the_log_goes_on_in_a_new_file_when_its_own_is_moved_deleted_or_emptied() {
    let home = tempfile::tempdir().unwrap();
    let (mut store, active) = (Store::open(home.path(), LARGE, None), files::active(home.path()));
    let changes: [fn(&Path) -> std::io::Result<()>; 3] = [
        |path| std::fs::rename(path, path.with_extension("old")),
        |path| std::fs::remove_file(path),
        |path| std::fs::write(path, ""),
    ];
    append(&mut store, [call("web")]);
    for (id, change) in (2..).zip(changes) {
        change(&active).unwrap();
        append(&mut store, [call("web")]);
        assert_eq!(ids(home.path(), &json!({})), [id]);
    }
}

#[test]
fn the_oldest_calls_make_room_and_the_rest_of_their_batch_stays_provable() {
    let (home, facts) = (tempfile::tempdir().unwrap(), Facts::default());
    let mut store = Store::open(home.path(), SMALL, commit(&facts));
    append(&mut store, (0..1_100).map(|_| call("web")));
    store.seal().unwrap();
    assert!(size(home.path()) <= SMALL.max_bytes);
    let found = ids(home.path(), &json!({"limit": 10_000}));
    assert!(found[0] > 1 && found.len() > 500, "{} from {}", found.len(), found[0]);
    assert_eq!(found, (found[0]..=1_100).collect::<Vec<u64>>());
    assert_eq!(facts.lock().len(), 1);
    for id in [found[0], found[300], 1_100] {
        assert_eq!(proven(home.path(), id, &facts).id, id);
    }
    assert!(Inclusion::find(home.path(), 1).is_err());
}

#[test]
fn old_calls_are_removed_and_then_nothing_is_due() {
    let (home, facts) = (tempfile::tempdir().unwrap(), Facts::default());
    let mut store = Store::open(home.path(), SMALL, commit(&facts));
    assert_eq!(store.due_in(), None);
    append(&mut store, [call("web")]);
    store.close().unwrap();
    let reopen_after = |hours: i64| {
        let path = files::state(home.path());
        let mut state: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        state["wall_ms"] = json!(clock::wall().0 as i64 - hours * 3_600_000);
        std::fs::write(path, state.to_string()).unwrap();
        let mut store = Store::open(home.path(), SMALL, None);
        store.maintain().unwrap();
        store.close().unwrap();
        (ids(home.path(), &json!({})).len(), store.due_in().is_some())
    };
    assert_eq!(reopen_after(-1_000), (1, true), "the clock was set back");
    assert_eq!(reopen_after(23), (1, true));
    assert_eq!(reopen_after(2), (0, false));
    assert!(files::batches(home.path()).unwrap().is_empty());
}

#[test]
fn a_changed_proof_or_file_proves_nothing() {
    let (home, facts) = (tempfile::tempdir().unwrap(), Facts::default());
    let mut store = Store::open(home.path(), LARGE, commit(&facts));
    append(&mut store, (0..5).map(|_| call("web")));
    assert!(Inclusion::find(home.path(), 3).unwrap().is_none());
    store.seal().unwrap();
    let (good, fact) = (proof_of(home.path(), 3), facts.lock()[0].clone());
    let other = proof_of(home.path(), 4);
    assert_ne!(good.salt, other.salt);
    let mut changed = vec![good.clone(); 4];
    changed[0].record = good.record.replace("web", "wab");
    changed[1].salt = other.salt;
    changed[2].path[0] = good.path[0].replace("right", "left");
    changed[3].path.pop();
    for proof in changed {
        assert_eq!(verify(&proof, &fact), Err(CallProofError::NotIncluded));
    }
    let Fact::Key(mut event) = fact else { panic!("{fact:?}") };
    event.purpose = "audit log".into();
    assert_eq!(verify(&good, &Fact::Key(event)), Err(CallProofError::OtherEntry));
    let text = std::fs::read_to_string(files::active(home.path())).unwrap();
    std::fs::write(files::active(home.path()), text.replacen("web", "wab", 1)).unwrap();
    let error = Inclusion::find(home.path(), 3).err().unwrap();
    assert_eq!(error.code, homing_api::Code::AuditChainBroken);
}

#[test]
fn a_flood_of_refusals_silences_only_its_own_peer() {
    let (mut refusals, mut denied) = (Refusals::default(), call("web"));
    denied.outcome = CallOutcome::Denied;
    let written = (0..20_000).filter(|_| refusals.admit(Mono(0), &denied)).count();
    assert_eq!(written as u64, REFUSALS_PER_PEER.0);
    assert!(refusals.admit(Mono(0), &call("web")));
    assert!(refusals.admit(Mono(0).after(Duration::from_secs(2)), &denied));
    denied.peer = Some(NodeId([2; 32]));
    assert!(refusals.admit(Mono(0), &denied));
}

#[tokio::test]
async fn a_failing_disk_is_counted_and_reported_until_it_works() {
    let (home, health) = (tempfile::tempdir().unwrap(), Arc::new(Health::default()));
    std::fs::create_dir(files::active(home.path())).unwrap();
    let log = Arc::new(CallLog::default());
    let _writing = log.start(home.path(), LARGE, None, health.clone());
    let mut follower = log.follow();
    log.record(call("web"));
    log.ask(Job::Flush).await.unwrap();
    assert_eq!((log.dropped(), health.holds("calls_not_recorded")), (1, true));
    assert_eq!(follower.recv().await.unwrap()[0].service, "web");
    std::fs::remove_dir(files::active(home.path())).unwrap();
    log.record(call(&"é".repeat(1_000)));
    log.ask(Job::Flush).await.unwrap();
    assert_eq!((log.dropped(), health.holds("calls_not_recorded")), (1, false));
    let found = read(home.path(), &json!({}));
    assert_eq!((found[0].id, &found[0].service), (2, &format!("{}…", "é".repeat(62))));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_idle_log_closes_its_file_so_that_deleting_it_frees_the_space() {
    let home = tempfile::tempdir().unwrap();
    let log = Arc::new(CallLog::default());
    let _writing = log.start(home.path(), LARGE, None, Arc::default());
    log.record(call("web"));
    // The second round of the writer has no calls.
    for _ in 0..2 {
        log.ask(Job::Flush).await.unwrap();
    }
    let active = files::active(home.path()).canonicalize().unwrap();
    let mut open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    assert!(!open.any(|fd| std::fs::read_link(fd.path()).is_ok_and(|path| path == active)));
}

/// `HOMING_TEST_CALLS=10000000 cargo test --release -p homing-call-log many_calls -- --nocapture`
/// runs this at full size, and also checks the time.
#[test]
fn many_calls_stay_within_the_bound_and_are_searched_quickly() {
    let asked = std::env::var("HOMING_TEST_CALLS").ok().map(|text| text.parse::<u32>().unwrap());
    let count = asked.unwrap_or(0).max(1_000) / 1_000 * 1_000;
    let (home, facts) = (tempfile::tempdir().unwrap(), Facts::default());
    let mut store = Store::open(home.path(), LARGE, commit(&facts));
    let mut calls = vec![call("web"); 1_000];
    let began = clock::since_boot();
    for _ in 0..count / 1_000 {
        for call in &mut calls {
            call.id = store.next_id();
        }
        store.append(calls.iter()).unwrap();
    }
    store.seal().unwrap();
    let (each, bytes) = (clock::since_boot().since(began) / count, size(home.path()));
    println!("{each:?} per call, {bytes} bytes, {} audit entries", facts.lock().len());
    assert!(bytes <= LARGE.max_bytes);
    for query in [
        json!({"denied": true}),
        json!({"peer": "nobody"}),
        json!({"peer": "tag:web"}),
        json!({"peer": "tag:worker", "service": "web", "since": "1970-01-01T00:00:00Z", "tool": "x"}),
    ] {
        let began = clock::since_boot();
        assert!(read(home.path(), &query).is_empty());
        let took = clock::since_boot().since(began);
        println!("{took:?} for {query}");
        assert!(asked.is_none() || took < Duration::from_secs(1));
    }
    assert_eq!(proven(home.path(), u64::from(count), &facts).id, u64::from(count));
}

fn call(service: &str) -> Call {
    let mut call = Call::new(Stamp(Wall(1_000)), Direction::In, CallKind::Http, service);
    (call.peer, call.peer_name) = (Some(NodeId([1; 32])), Some("planner".into()));
    (call.method, call.path) = (Some("GET".into()), Some("/v1/things".into()));
    call.peer_tags = vec!["worker".into()];
    call
}

fn commit(facts: &Facts) -> Option<Commit> {
    let facts = facts.clone();
    Some(Box::new(move |_, fact| facts.lock().push(fact)))
}

fn append(store: &mut Store, calls: impl IntoIterator<Item = Call>) {
    let mut calls: Vec<Call> = calls.into_iter().collect();
    for call in &mut calls {
        call.id = store.next_id();
    }
    store.append(calls.iter()).unwrap();
}

fn read(home: &Path, query: &Value) -> Vec<Call> {
    let query: CallQuery = serde_json::from_value(query.clone()).unwrap();
    Filter::new(&query, None).unwrap().read(home).unwrap()
}

fn ids(home: &Path, query: &Value) -> Vec<u64> {
    read(home, query).iter().map(|call| call.id).collect()
}

fn size(home: &Path) -> u64 {
    let earlier = std::fs::read_dir(files::dir(home)).unwrap().map(|entry| entry.unwrap().path());
    earlier.chain([files::active(home)]).map(|path| path.metadata().unwrap().len()).sum()
}

fn proof_of(home: &Path, id: u64) -> CallProof {
    let audit = json!({
        "schema": "homing.audit_proof/v1", "entry": "", "proof": "", "log_key": "",
        "delegations": [], "witnesses": [], "anchors": [],
    });
    Inclusion::find(home, id).unwrap().unwrap().into_proof(serde_json::from_value(audit).unwrap())
}

/// Verifies the proof of a call against the latest fact.
fn proven(home: &Path, id: u64, facts: &Facts) -> Call {
    verify(&proof_of(home, id), facts.lock().last().unwrap()).unwrap()
}
