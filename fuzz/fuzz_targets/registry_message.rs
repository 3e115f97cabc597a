#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| homing_fuzz::registry::registry_message(data));
