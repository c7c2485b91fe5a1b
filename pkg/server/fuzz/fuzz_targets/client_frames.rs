#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tailwater_server::check_client_frames(data));
