#![no_main]
//! Runs the checks in `quoit_volumes::decoding::check` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_volumes::decoding::check(bytes));
