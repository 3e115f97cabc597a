//! Replays the committed fuzz corpora of this crate's decoders.

#[path = "../../../../fuzz/src/calls.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod calls;
#[path = "../../../../fuzz/src/content.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod content;
#[path = "../../../../fuzz/src/desk.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod desk;
#[path = "../../../../fuzz/src/evidence.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod evidence;
#[path = "../../../../fuzz/src/http1.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod http1;
#[path = "../../../../fuzz/src/json.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod json;
#[path = "../../../../fuzz/src/node.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod node;
#[path = "../../../../fuzz/src/oidc.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod oidc;
#[path = "../../../../fuzz/src/replay.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod replay;
#[path = "../../../../fuzz/src/rules.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod rules;
#[path = "../../../../fuzz/src/servers.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod servers;

#[test]
fn committed_inputs_keep_their_promises() {
    replay::replay(calls::TARGETS);
    replay::replay(content::TARGETS);
    replay::replay(evidence::TARGETS);
    replay::replay(http1::TARGETS);
    replay::replay(json::TARGETS);
    replay::replay(node::TARGETS);
    replay::replay(desk::TARGETS);
    replay::replay(oidc::TARGETS);
    replay::replay(rules::TARGETS);
    replay::replay(servers::TARGETS);
}
