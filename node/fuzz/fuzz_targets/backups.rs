#![no_main]
//! Runs the checks in `quoit_backup::decoding::backups` on arbitrary bytes.

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quoit_backup::decoding::backups(bytes));
