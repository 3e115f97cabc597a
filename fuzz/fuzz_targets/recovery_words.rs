#![no_main]

// The command line is not a library.
#[path = "../../crates/homing/src/commands/key/words/layout.rs"]
#[allow(dead_code, reason = "only the command reads the results")]
mod layout;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let text = &String::from_utf8_lossy(data);
    if let Ok(readings) = layout::read(text) {
        assert!(!readings.seeds.is_empty() && layout::count(text).0 >= layout::WORDS);
    }
});
