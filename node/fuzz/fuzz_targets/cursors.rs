#![no_main]
//! Runs the checks in `quoit_protocol::decoding::cursors` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_protocol::decoding::cursors(bytes));
