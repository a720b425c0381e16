#![no_main]
//! Runs the checks in `quoit_s3::decoding::chunks` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_s3::decoding::chunks(bytes));
