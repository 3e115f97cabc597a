#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| homing_fuzz::http1::http1_reader(data));
