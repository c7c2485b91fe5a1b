#![no_main]

#[expect(dead_code, reason = "each target runs only its own check")]
#[path = "../checks.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::object(data));
