#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| homing_fuzz::core::lan_note(data));
