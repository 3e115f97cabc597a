//! Kills an agent and restarts it at a new address with only its key, eleven times, without
//! reconfiguring its peer. `cargo xtask bench` measures the speed.

use std::time::Instant;

use crate::support::{Home, agent, establish_trust, relay};

#[test]
fn an_agent_keeps_its_address_over_eleven_moves() {
    let (_relay, url) = relay();
    let watcher = agent("watcher", &url);
    let mut mover: Home = agent("mover", &url);
    establish_trust(&mover, &watcher, "watcher");
    watcher.until_ok(&["ping", "mover", "-c", "1"]);
    let address = mover.json(&["info"])["address"].clone();
    let mut gaps = Vec::new();
    for host in 2..13 {
        mover.kill();
        let mut next = mover.with_same_key();
        let began = Instant::now();
        let listen = format!("127.0.0.{host}:0");
        next.spawn(&["daemon", "run", "--hostname", "mover", "--listen", &listen, "--relay", &url]);
        watcher.until_ok(&["ping", "mover", "-c", "1"]);
        gaps.push(began.elapsed().as_millis());
        let info = next.until_ok(&["info"]);
        assert_eq!(info["address"], address, "move {host}");
        let trust = watcher.json(&["trust", "show", "mover"]);
        assert_eq!(trust["trust"]["state"], "mutual", "move {host}");
        // The moved agent recovers its own grant from its peer.
        next.json(&["wait", "trusted", "watcher", "--timeout", "30s"]);
        mover = next;
    }
    gaps.sort_unstable();
    println!("start to first answered ping: median {} ms, worst {} ms", gaps[5], gaps[10]);
}

#[test]
fn the_demo_moves_an_agent() {
    let (mut home, temporary) = (Home::new(), tempfile::tempdir().unwrap());
    home.variables.push(("TMPDIR", temporary.path().into()));
    let told = home.json(&["demo"]);
    assert!(told["dht_replicas"].as_u64() > Some(0) && told["proven_versions"] == 2, "{told}");
    assert!(told["ipns"].as_str().unwrap().starts_with("k51"), "{told}");
    assert_eq!(std::fs::read_dir(temporary.path()).unwrap().count(), 0);
    assert_eq!(told["schema"], "homing.demo/v1");
    assert_eq!((&told["same_address"], &told["trust_survived"]), (&true.into(), &true.into()));
    assert!(told["elapsed_ms"].is_number(), "{told}");
}
