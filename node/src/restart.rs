//! Starts the program again in the same process.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// The command with which this process was started. [`CommandExt::exec`] replaces the process by it. The process then keeps its id
/// and its standard streams, so a service manager sees no stop.
pub fn own_command() -> Command {
    // An upgrade may have replaced the file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut arguments = std::env::args_os();
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    command
}
