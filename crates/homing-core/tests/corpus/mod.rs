//! Replays the committed fuzz corpora of this crate's decoders.

#[path = "../../../../fuzz/src/core.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod core;
#[path = "../../../../fuzz/src/replay.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod replay;

#[test]
fn committed_inputs_keep_their_promises() {
    replay::replay(core::TARGETS);
}
