#![no_main]
//! Runs the checks in `quoit_node::decoding::imported_items` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_node::decoding::imported_items(bytes));
