//! The storage on real files: the disk for the commit log, the sorted tables, and snapshots.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "Quoit's nodes run only on Linux: on other systems, use a container or a virtual machine"
);

pub mod disk;
mod file_operations;
pub mod snapshot;
pub mod tables;
