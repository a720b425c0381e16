#![no_main]
//! Runs the checks in `quoit_storage::decoding::file_lists` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_storage::decoding::file_lists(bytes));
