//! Several cores together, with simulated disks and connections that may fail in every way. There is a file for each
//! subject; [`world`] has the steps that their scripts consist of.

#![allow(unreachable_pub, reason = "one test program: its modules are seen by nobody else")]

mod alterations;
mod anti_entropy;
mod bounds;
mod clients;
mod clocks;
mod closings;
mod configurations;
mod continuity;
mod damage;
mod datacenters;
mod distant_repair;
mod durability;
mod expiry;
mod faults;
mod feeds;
mod floors;
mod former_owners;
mod forwards;
mod founding;
mod fragments;
mod handovers;
mod hints;
mod items;
mod large_siblings;
mod large_values;
mod latest;
mod membership;
mod names;
mod openings;
mod pages;
mod power;
mod power_and_registers;
mod reads;
mod record;
mod recovery;
mod registers;
mod relays;
mod removals;
mod renumbering;
mod rescaling;
mod scrub;
mod sessions;
mod settle;
mod shards;
mod siblings;
mod sloppy;
mod spans;
mod storage;
mod transactions;
mod waits;
mod wider_tables;
mod world;
mod writes;
