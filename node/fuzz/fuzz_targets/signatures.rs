#![no_main]
//! Runs the checks in `quoit_signature::decoding::signatures` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_signature::decoding::signatures(bytes));
