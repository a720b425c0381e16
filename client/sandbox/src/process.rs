//! Commands that must end in a certain way, and processes that end with their test.

use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Output, Stdio};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::until;

/// A process that is killed when this value is dropped.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts a command. Its standard input is a pipe that stays open.
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).spawn().expect("the program starts"))
    }

    /// The system's number of the process.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("the process is a child").is_some()
    }

    /// Waits until the process ends by itself. Returns `None` if a signal has ended it.
    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        until("the process ends", || self.0.try_wait().expect("the process is a child")).code()
    }

    /// Closes the standard input, at which a node must stop without an error.
    #[track_caller]
    pub fn stop(mut self) {
        drop(self.0.stdin.take());
        assert_eq!(self.exit_code(), Some(0));
    }

    /// Kills the process, and waits for its end.
    pub fn kill(self) {
        drop(self);
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a signal to a process that the test has started.
#[track_caller]
pub fn signal(signal: Signal, process: u32) {
    let id = process.try_into().ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(id, signal).expect("the process exists");
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{command:?}: {}", describe(&output));
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a command that must end with this exit code, and must print the text `because`.
#[track_caller]
pub fn fails(command: &mut Command, code: i32, because: &str) {
    let output = command.output().expect("the program runs");
    let text = describe(&output);
    assert_eq!(output.status.code(), Some(code), "{command:?}: {text}");
    assert!(text.contains(because), "{command:?} should say {because:?}: {text}");
}

/// The exit status of a command, and all that it has printed.
pub fn describe(output: &Output) -> String {
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    format!("{}\n{stdout}{stderr}", output.status)
}
