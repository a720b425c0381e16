//! The deterministic simulator: runs the real core, store and client sessions of a whole cluster in
//! virtual time, under every fault that a cluster can meet. One seed determines the entire run.
//!
//! It follows FoundationDB's simulation and TigerBeetle's VOPR: the code under test is the product
//! itself, and the seed of a failing run reproduces the failure at any later time.
//!
//! ```text
//! cargo run --release -p quoit-simulations -- run --seed 42 [--trace FILE]
//! cargo run --release -p quoit-simulations -- run --seeds 1000 --jobs 2 [--from S]
//! cargo run --release -p quoit-simulations -- shrink --seed N
//! cargo run --release -p quoit-simulations -- experiment balance [--csv FILE] [--svg FILE]
//! ```
//!
//! `node/docs/internals/testing.md` lists the kinds of runs, what each can find, and how to run one kind alone.
//!
//! **Modules**
//! - [`plan`]: the schedule of a run as a plain value, and how it is drawn from a seed;
//! - [`features`]: what a run can have, and how often each pair of features occurs;
//! - `world`: plays a schedule in the simulated cluster (`quoit-simulated-cluster`), and shows the checkers what happens;
//! - [`workloads`]: which operations clients make;
//! - `ledger`: the history of a run, as clients saw it;
//! - `decisions`: the states that majorities of replicas have held;
//! - [`invariants`]: the checkers, one file for each invariant of `internals/invariants.md`;
//! - [`run`], [`report`], [`shrink`]: plays a run, reports it, and reduces a failing one;
//! - [`experiments`]: measurements of the ring at sizes that no single machine could run.
//!
//! **Determinism.** All random numbers come from streams that depend only on the seed and on the part
//! of the world that uses them. Simulated code has no clock, no threads and no maps with a random
//! order. A test plays 200 seeds in two processes and compares the traces.
//!
//! **Losses that no store can prevent are no bugs.** Lasting damage strikes only one machine of a run, and
//! a disk is wiped or replaced only while all other replicas count. If the levels of a table allow that
//! the lost machines alone had a write, the checkers do not judge what this table lacks.
//!
//! **Rare branches.** The limits of the nodes (queues, batches, leases, memory) are drawn very low in
//! some runs, so that branches for full queues and expired leases run often ([`plan::Rarities`]). The
//! core contains no code for the simulator.
//!
//! **Planted bugs** test the simulator itself. Each file in `planted/bugs` describes a bug, and names the runs
//! that must find it within 2,000 seeds. `cargo run -p quoit-planted -- find` checks that in a faulty copy of the
//! workspace. To try one bug, use `run --plant NAME --seeds 2000` with the profile or kind from its file: the
//! program then builds the copy, and continues there.
//!
//! **Not simulated:**
//! - the files and compactions of the sorted tables (an in-memory double has the same contract);
//! - QUIC and TLS (only streams and their order are modelled);
//! - gossip, and how it counts the starts of a node (reports about liveness replace it, and `gossip` has
//!   tests of its own);
//! - the kernel, races between threads of a process, and clocks of clients;
//! - HTTP and S3, and the asynchronous loops of the client library around calls and the expiry pass (`world/items` has copies);
//! - a new host before it is a member: the simulated operator stages its join.

pub mod experiments;
pub mod features;
pub mod invariants;
pub mod plan;
pub mod report;
pub mod run;
pub mod shrink;
pub mod workloads;

mod decisions;
mod ledger;
mod world;
