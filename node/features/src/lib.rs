//! Has no code. Its manifest makes `cargo run` and `cargo test --workspace` share one build.
//!
//! Cargo compiles a dependency with the features that the selected packages ask for. If the tests ask for one more, it
//! compiles that dependency again, and all that uses it. This package asks for those features, and is selected by default.
//! No package depends on it, so `cargo install` and `cargo build -p quoit-node` get none of them.
//!
//! A test of the architecture names the features that are missing here.
