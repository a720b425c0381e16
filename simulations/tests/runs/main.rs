//! Runs of the simulator with the product as it is. One program, so that all cores play runs.

mod batch;
mod datacenters;
mod determinism;
mod feeds;
mod items;
mod jobs;
mod members;
mod moves;
mod objects;
mod plans;
mod rare;
mod registers;
mod reports;
mod scenarios;
mod scripted;
mod transactions;
mod volumes;
