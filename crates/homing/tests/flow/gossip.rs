//! `homing gossip` with real daemons on loopback.

use crate::support::{Home, agent, establish_trust, relay};

#[test]
fn friends_hear_of_each_other_and_the_numbers_say_so() {
    let (_relay, url) = relay();
    let (a, b) = (agent("agent-a", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    let stats =
        a.until_json(&["gossip", "stats"], |stats| stats["records"]["heard"].as_u64() > Some(0));
    assert_eq!(
        (&stats["schema"], &stats["enabled"]),
        (&"homing.gossip_stats/v1".into(), &true.into())
    );
    assert!(stats["peers"].as_u64() > Some(0) && stats["entries"].as_u64() > Some(0), "{stats}");
    assert!(stats["changed"].is_string() && stats["reconciliations"]["begun"].is_u64(), "{stats}");
    assert!(stats["traffic"]["received_bytes"].as_u64() > Some(0), "{stats}");
    let text = a.run(&["gossip", "stats"]).stdout;
    assert!(text.contains("received") && text.contains("compared"), "{text}");
    let metrics = a.run(&["metrics"]).stdout;
    assert!(metrics.contains("homing_gossip_enabled 1"), "{metrics}");
    assert!(!metrics.contains("homing_gossip_heard_total 0\n"), "{metrics}");
}

#[test]
fn switched_off_it_says_so() {
    let mut off = Home::new();
    assert_eq!(off.json(&["config", "set", "gossip.enabled", "false"])["changed"], true);
    off.start(&["--listen", "127.0.0.1:0"]);
    let stats = off.json(&["gossip", "stats"]);
    assert_eq!((&stats["enabled"], &stats["entries"]), (&false.into(), &0.into()));
    assert!(off.run(&["gossip", "stats"]).stdout.contains("gossip.enabled"));
    assert!(off.run(&["metrics"]).stdout.contains("homing_gossip_enabled 0"));
}
