#![no_main]
//! Runs the checks in `quoit_core::decoding::lanes` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_core::decoding::lanes(bytes));
