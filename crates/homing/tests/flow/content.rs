//! Content transfers between real daemons, including crashes, corruption and refusals.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use homing_testing::until;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::support::{Home, Running, agent, converse_with, establish_trust, finished, relay};

/// Returns incompressible test data.
fn bytes(count: usize) -> Vec<u8> {
    let blocks = (0..count.div_ceil(32) as u64).map(|n| Sha256::digest(n.to_be_bytes()));
    let mut bytes: Vec<u8> = blocks.flat_map(<[u8; 32]>::from).collect();
    bytes.truncate(count);
    bytes
}

fn start(home: &mut Home, name: &str, url: &str) {
    home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url]);
}

/// Starts a publisher and a fetcher that trust each other.
fn publisher_and_fetcher(url: &str) -> (Home, Home) {
    let (a, b) = (agent("publisher", url), agent("fetcher", url));
    establish_trust(&b, &a, "publisher");
    (a, b)
}

fn file(home: &Home, name: &str, content: &[u8]) -> String {
    let path = home.path(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn add(home: &Home, content: &[u8]) -> String {
    let path = file(home, "source.bin", content);
    home.json(&["content", "add", &path])["cid"].as_str().unwrap().to_owned()
}

fn code(error: &Value) -> &str {
    error["code"].as_str().unwrap()
}

#[test]
fn fetch_follows_references_to_other_ipns_names_but_not_in_a_loop() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let ipns = |published: Value| published["ipns"].as_str().unwrap().to_owned();
    let model = ipns(a.json(&["publish", "model", "--file", &file(&a, "model.bin", b"weights")]));
    let stable = ipns(a.json(&["publish", "stable", &model]));
    let chosen = ipns(b.json(&["publish", "chosen", &format!("/ipns/{stable}/")]));
    for (home, reference) in [(&b, "publisher/stable"), (&b, "chosen"), (&a, "stable")] {
        let fetched = home.until_json(&["fetch", reference], |it| it["unconfirmed"] != true);
        assert_eq!(std::fs::read(fetched["path"].as_str().unwrap()).unwrap(), b"weights");
    }

    a.json(&["ref", "withdraw", "model", "--yes"]);
    let error = a.failure(&["fetch", "stable"]);
    assert!(code(&error) == "withdrawn" && error["why"].as_str().unwrap().contains(&model));
    a.json(&["publish", "stable", &chosen]);
    let error = b.until_error(&["fetch", "chosen"], "usage");
    assert!(error["why"].as_str().unwrap().contains("loop"), "{error}");
}

#[test]
fn a_file_published_under_a_reference_is_fetched_by_its_name_and_follows_it() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let first = file(&a, "model.bin", &bytes(300_000));
    let published = a.json(&["publish", "planner/checkpoint", "--file", &first]);
    let out = b.path("out.bin");
    let target = out.to_str().unwrap();
    let reference = "publisher/planner/checkpoint";
    let fetched = b.until_ok(&["fetch", reference, "-o", target]);
    assert_eq!(fetched["schema"], "homing.fetched/v1");
    assert_eq!(fetched["from"][0]["name"], "publisher", "{fetched}");
    assert!(published["value"].as_str().unwrap().ends_with(fetched["cid"].as_str().unwrap()));
    assert!(std::fs::read(&out).unwrap() == bytes(300_000));

    // The same commands publish and fetch the next version.
    std::fs::write(&first, bytes(200_001)).unwrap();
    a.json(&["publish", "planner/checkpoint", "--file", &first]);
    until("the newer version is fetched", || {
        b.json(&["fetch", reference, "-o", target]);
        std::fs::read(&out).unwrap() == bytes(200_001)
    });
    // The publisher uses its local copy.
    assert_eq!(a.json(&["fetch", "planner/checkpoint"])["fetched_bytes"], 0);
}

#[test]
fn files_of_every_awkward_size_arrive_and_are_the_same_the_second_time() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    for size in [0, 1, 1_023, 1_024, 1_025, 16_384, 16_385, 1_000_000] {
        let cid = add(&a, &bytes(size));
        assert_eq!(
            a.json(&["content", "add", a.path("source.bin").to_str().unwrap()])["changed"],
            false
        );
        let fetched = b.json(&["fetch", &cid]);
        assert_eq!(fetched["size_bytes"], size, "{fetched}");
        assert_eq!(fetched["fetched_bytes"], size, "{fetched}");
        let path = fetched["path"].as_str().unwrap();
        assert!(std::fs::read(path).unwrap() == bytes(size), "{size}");
        assert_eq!(b.json(&["fetch", &cid])["fetched_bytes"], 0);
    }
    let list = b.json(&["content", "list"]);
    assert_eq!(list["items"].as_array().unwrap().len(), 8);
    for name in b.run(&["content", "list", "-o", "name"]).stdout.lines() {
        assert_eq!(b.json(&["content", "rm", name])["changed"], true);
        assert_eq!(b.json(&["content", "rm", name])["changed"], false);
    }
    assert_eq!(b.json(&["content", "list"])["used_bytes"], 0);
}

#[test]
fn bad_requests_say_what_to_do_and_leave_nothing_behind() {
    let (_relay, url) = relay();
    let (a, mut b) = publisher_and_fetcher(&url);
    let cid = add(&a, &bytes(100_000));
    let directory = a.dir().to_str().unwrap();
    assert_eq!(code(&a.failure(&["content", "add", directory])), "usage", "its own home");
    assert_eq!(code(&a.failure(&["content", "add", "/nonexistent"])), "usage");
    let other = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    assert_eq!(code(&b.failure(&["fetch", other])), "usage");
    let nobody = "bafkr4ifpcne3t5pzugtkaqcn5i3nzskjtpfslsnnyejlpte2spfoihzsmi";
    assert_eq!(code(&b.failure(&["fetch", nobody])), "not_found");
    assert_eq!(code(&b.failure(&["fetch", &cid, "-o", "/nonexistent/x"])), "usage");
    assert_eq!(code(&b.failure(&["fetch", &cid, "--max-size", "99999"])), "limit_reached");
    assert!(!b.path("content").exists());
    // Trust for another service does not grant access.
    let stranger = agent("stranger", &url);
    let id = a.node_id();
    assert_eq!(code(&stranger.failure(&["fetch", &cid, "--from", &id])), "peer_not_trusted");
    stranger.until_ok(&["handshake", "publisher"]);
    a.until_ok(&["approve", &stranger.node_id(), "--allow", "mcp"]);
    stranger.json(&["wait", "trusted", "publisher", "--timeout", "30s"]);
    assert_eq!(code(&stranger.failure(&["fetch", &cid])), "scope_denied");
    // The quota applies to both downloads and imports.
    b.kill();
    b.json(&["config", "set", "content.max_bytes", "99999"]);
    start(&mut b, "fetcher", &url);
    b.json(&["wait", "trusted", "publisher", "--timeout", "30s"]);
    let full = b.failure(&["fetch", &cid]);
    assert_eq!(code(&full), "limit_reached", "{full}");
    let large = file(&b, "large", &bytes(100_000));
    assert_eq!(code(&b.failure(&["content", "add", &large])), "limit_reached");
    assert_eq!(b.json(&["content", "list"])["used_bytes"], 0);
}

#[test]
fn a_holder_that_is_away_is_named_with_the_command_that_says_why() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let (cid, id) = (add(&a, &bytes(100)), a.node_id());
    a.json(&["down"]);
    let error = b.failure(&["fetch", &cid, "--from", "publisher"]);
    assert_eq!(code(&error), "peer_offline");
    assert!(!error["why"].as_str().unwrap().contains(&id), "{error}");
    assert!(error["hint"].as_str().unwrap().contains("homing ping publisher"), "{error}");
}

/// Returns the disk usage of the partial download.
fn partial_bytes(home: &Home) -> u64 {
    let parts = std::fs::read_dir(home.path("content/.partial")).into_iter().flatten().flatten();
    let data = parts.filter(|part| part.path().extension().is_none());
    data.filter_map(|part| part.metadata().ok()).map(|m| m.blocks() * 512).max().unwrap_or(0)
}

/// Starts a fetch and waits until it has written `enough` bytes.
fn fetching(home: &Home, cid: &str, enough: u64) -> Child {
    let mut command = home.command(&["fetch", cid, "--json"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the content starts to arrive", || {
        partial_bytes(home) >= enough || home.path("content").join(cid).exists()
    });
    child
}

const LARGE: usize = 64 << 20;

/// Flips one byte of a kept file.
fn flip(path: &Path, at: u64) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

#[test]
fn a_corrupt_holder_serves_only_valid_data_and_another_serves_the_rest() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let c = agent("third", &url);
    establish_trust(&c, &a, "publisher");
    establish_trust(&c, &b, "fetcher");
    let content = bytes(3_000_000);
    let cid = add(&a, &content);
    b.json(&["fetch", &cid]);
    flip(&b.path("content").join(&cid), 2_000_000);
    // The holder detects the corruption before it sends any bad data.
    let fetched = c.json(&["fetch", &cid, "--from", "fetcher", "--from", "publisher"]);
    let names: Vec<_> =
        fetched["from"].as_array().unwrap().iter().map(|p| p["name"].clone()).collect();
    assert_eq!(names, ["fetcher", "publisher"], "{fetched}");
    assert!(fetched.get("blamed").is_none(), "{fetched}");
    assert!(std::fs::read(c.path("content").join(&cid)).unwrap() == content);
    let status = b.run(&["doctor", "--json"]).stdout;
    assert!(status.contains("content_damaged"), "{status}");
    // The repair downloads only the corrupt group.
    let repaired = b.json(&["fetch", &cid]);
    assert_eq!(repaired["fetched_bytes"], 16_384, "{repaired}");
    assert!(std::fs::read(b.path("content").join(&cid)).unwrap() == content);
    // A local fetch also detects and repairs corruption.
    flip(&b.path("content").join(&cid), 5);
    let out: PathBuf = b.path("copy.bin");
    b.json(&["fetch", &cid, "-o", out.to_str().unwrap()]);
    assert!(std::fs::read(out).unwrap() == content);
}

#[test]
fn concurrent_fetches_download_each_file_once() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let cids: Vec<_> = (0..6).map(|n| add(&a, &bytes(2_000_000 + n))).collect();
    let children: Vec<_> = cids
        .iter()
        .chain(&cids)
        .map(|cid| {
            let mut command = b.command(&["fetch", cid, "--json"]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
        })
        .collect();
    let mut came = 0;
    for child in children {
        let done = finished(child.wait_with_output().unwrap());
        assert_eq!(done.code, 0, "{done:?}");
        let fetched: Value = serde_json::from_str(&done.stdout).unwrap();
        came += fetched["fetched_bytes"].as_u64().unwrap();
    }
    assert_eq!(came, (0..6).map(|n| 2_000_000 + n).sum::<u64>(), "nothing comes twice");
}

#[test]
fn a_fetch_waits_for_a_busy_holder() {
    let (_relay, url) = relay();
    let (a, b) = publisher_and_fetcher(&url);
    let cid = add(&a, &bytes(1_000));
    let reports = |line: &str| a.run(&["metrics"]).stdout.lines().any(|shown| shown == line);
    let connect = ["connect", "publisher", "content", "--timeout", "30s"];
    let idle = [(); 4].map(|()| Running(converse_with(&mut b.command(&connect))));
    until("the fetcher's share of uploads is taken", || reports("homing_content_serving 4"));
    let child = converse_with(&mut b.command(&["fetch", &cid, "--json"]));
    until("the fetch is turned away", || !reports("homing_content_busy_total 0"));
    drop(idle);
    let done = finished(child.wait_with_output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
}

/// These act while a transfer is under way.
mod timed {
    use super::*;

    #[test]
    fn a_fetch_resumes_after_either_side_is_killed() {
        let (_relay, url) = relay();
        let (mut a, mut b) = publisher_and_fetcher(&url);
        let content = bytes(LARGE);
        let cid = add(&a, &content);
        // The fetcher dies.
        let child = fetching(&b, &cid, 4 << 20);
        b.kill();
        let broken = finished(child.wait_with_output().unwrap());
        assert_ne!(broken.code, 0, "it was not fast enough to be killed: {broken:?}");
        let had = partial_bytes(&b);
        start(&mut b, "fetcher", &url);
        b.json(&["wait", "trusted", "publisher", "--timeout", "30s"]);
        assert_eq!(b.json(&["content", "list"])["items"][0]["whole"], false);
        // The publisher is killed during the transfer and restarts.
        let child = fetching(&b, &cid, had + (4 << 20));
        a.kill();
        start(&mut a, "publisher", &url);
        let done = finished(child.wait_with_output().unwrap());
        assert_eq!(done.code, 0, "{done:?}");
        let fetched: Value = serde_json::from_str(&done.stdout).unwrap();
        let came = fetched["fetched_bytes"].as_u64().unwrap();
        assert!(came <= LARGE as u64 - had / 2, "{came} came again although {had} were here");
        assert!(std::fs::read(b.path("content").join(&cid)).unwrap() == content);
    }

    #[test]
    fn revoking_trust_aborts_a_transfer() {
        let (_relay, url) = relay();
        let (a, b) = publisher_and_fetcher(&url);
        let cid = add(&a, &bytes(LARGE));
        let child = fetching(&b, &cid, 1 << 20);
        a.json(&["trust", "revoke", "fetcher", "--yes"]);
        let ended = finished(child.wait_with_output().unwrap());
        assert_eq!(ended.code, 5, "{ended:?}");
        assert!(!b.path("content").join(&cid).exists());
        assert_eq!(b.failure(&["fetch", &cid, "--from", "publisher"])["exit"], 5);
    }

    #[test]
    fn a_large_file_comes_from_several_holders_at_once() {
        let (_relay, url) = relay();
        let (a, b) = publisher_and_fetcher(&url);
        let c = agent("mirror", &url);
        establish_trust(&b, &c, "mirror");
        let content = bytes(1_000_003).repeat(60);
        let cid = add(&a, &content);
        add(&c, &content);
        let fetched = b.json(&["fetch", &cid, "--from", "publisher", "--from", "mirror"]);
        assert_eq!(fetched["from"].as_array().unwrap().len(), 2, "{fetched}");
        assert_eq!(fetched["fetched_bytes"], content.len(), "{fetched}");
        assert!(std::fs::read(b.path("content").join(&cid)).unwrap() == content);
    }
}
