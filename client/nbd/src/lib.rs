//! `quoit volume`: block volumes, served by the protocol of network block devices (NBD). This is a client of the cluster like any other.
//! `quoit-volumes` has the protocol of volumes; this package has the commands and the server.
//!
//! | file | job |
//! |---|---|
//! | `command`, `list` | the commands that change and list volumes |
//! | `names` | finds the table of a volume |
//! | `serve`, `listener` | `quoit volume serve`, and its socket |
//! | `connection` | reads the requests of one client, and answers them |
//! | `alignment` | requests for parts of sectors |
//! | `negotiation`, `transmission` | the messages of NBD's two phases, without I/O |

mod alignment;
mod command;
mod connection;
pub mod decoding;
mod list;
mod listener;
mod names;
mod negotiation;
mod serve;
mod transmission;

pub use command::{VolumeArguments, failure, run};
pub use names::{check_free, volumes_of};
pub use transmission::errno_of;
