#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tailwater_source::fuzzing::docker_frames(data));
