//! Replays the committed fuzz corpora of this crate's decoders.

#[path = "../../../../fuzz/src/base.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod base;
#[path = "../../../../fuzz/src/replay.rs"]
#[allow(unreachable_pub, reason = "the same file is a public module of the fuzz crate")]
mod replay;

#[test]
fn the_fuzz_corpus_passes() {
    replay::replay(base::TARGETS);
}
