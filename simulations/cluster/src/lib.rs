//! A cluster in virtual time: machines, network, disks and clients around one queue of events.
//!
//! Nodes run the real core on the real store, and clients run the real sessions. Only the layers below are simulated.
//! Every message is encoded and decoded by the real frame codec. One seed determines everything.
//!
//! The cluster knows no plan and no invariant. Its user decides what happens, and judges the results:
//! - [`SimulatedCluster::new`] builds the machines of a [`Layout`], and [`start`](SimulatedCluster::start) runs a node;
//! - [`submit`](SimulatedCluster::submit) gives an operation to a client;
//! - [`inject`](SimulatedCluster::inject) and [`heal`](SimulatedCluster::heal) begin and end a [`Fault`];
//! - [`step`](SimulatedCluster::step) handles the next event, and tells a [`Watcher`] what happens.
//!
//! There are two users: the simulator (`quoit-simulations`), and the scripted tests of the core in `tests/cluster`. So a
//! new effect of the core is simulated once, in `processes.rs`.
//!
//! Machines and clients are named by their indexes. The machine with index 0 runs the node with id 1 ([`node_id`]).
//! A shard of a node is named by an [`At`].
//! Times are in microseconds since the creation of the cluster.

mod clients;
mod cluster;
mod echoes;
mod events;
mod faults;
mod layout;
mod machine;
mod network;
mod process;
mod processes;
mod queue;
mod shards;
mod slow_reads;
mod storage;
mod trace;
mod watcher;
mod worker;

pub use cluster::{SimulatedCluster, stream};
pub use events::Alarm;
pub use faults::Fault;
pub use layout::{
    ClientLayout, Layout, MachineLayout, NetworkLayout, address_of, index_of, node_id,
};
pub use machine::{DiskCopy, Machine, Store};
pub use process::{At, Process, Shard};
pub use processes::ids_of;
pub use trace::Trace;
pub use watcher::{Ending, SlowAnswer, Watcher};
pub use worker::{Stored, Subject, Worker};
