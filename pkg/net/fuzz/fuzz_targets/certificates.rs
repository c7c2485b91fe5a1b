#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tailwater_net::tls::checks::certificates(data);
});
