//! Replays the committed fuzz corpora as regression tests on stable Rust.

use std::path::Path;

/// A corpus name and the function that consumes its files.
pub type Target = (&'static str, fn(&[u8]));

/// Feeds each file in `fuzz/corpus/<name>/` to its target, and fails if a corpus is empty.
#[allow(clippy::disallowed_methods, clippy::print_stdout, reason = "a test, not the core")]
pub fn replay(targets: &[Target]) {
    // This file is compiled into the tests of crates in `crates/`.
    let corpora = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    for (name, target) in targets {
        let folder = corpora.join(name);
        let entries =
            std::fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
        let mut count = 0;
        for entry in entries {
            let path = entry.expect("a readable folder").path();
            let data = std::fs::read(&path).expect("a readable file");
            // Identifies the input if the target panics.
            println!("{}", path.display());
            target(&data);
            count += 1;
        }
        assert!(count > 0, "{} is empty", folder.display());
    }
}
