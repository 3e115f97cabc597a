#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| homing_fuzz::json::mcp_abridge(data));
