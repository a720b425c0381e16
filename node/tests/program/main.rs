//! Runs the `quoit` program as its users do, with real clusters (module `cluster`).
//!
//! Everything stays on loopback and in a temporary directory. Tests end only processes that they started, by process
//! id.

mod backup;
mod bench;
mod buckets;
mod catching_up;
mod cluster;
mod codes;
mod commands;
mod copies;
mod corpus;
mod damage;
mod dashboards;
mod datacenters;
mod directories;
mod disks;
mod items;
mod library;
mod members;
mod modes;
mod named;
mod objects;
mod ports;
mod registers;
mod reload;
mod replicas;
mod schemas;
mod security;
mod shards;
mod tracking;
mod transactions;
mod up;
mod volumes;
mod watch;
