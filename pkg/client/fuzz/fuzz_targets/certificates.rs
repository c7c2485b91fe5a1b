#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tailwater_client::tls::checks::certificates(data);
});
