#![no_main]
//! Runs the checks in `quoit_protocol::decoding::index_entries` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_protocol::decoding::index_entries(bytes));
