//! A running `quoit volume serve`, and a client of NBD that can also send what no real one would.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;

use quoit_sandbox::{LIMIT, Process, Signal, Up, signal};

pub(crate) const READ: u16 = 0;
pub(crate) const WRITE: u16 = 1;
pub(crate) const DISCONNECT: u16 = 2;
pub(crate) const FLUSH: u16 = 3;
pub(crate) const TRIM: u16 = 4;
pub(crate) const WRITE_ZEROES: u16 = 6;

/// The process is killed when this value is dropped.
pub(crate) struct Server {
    process: Process,
    pub(crate) socket: PathBuf,
    pub(crate) uri: String,
}

impl Server {
    /// Starts a server at the socket with this name.
    #[track_caller]
    pub(crate) fn start(up: &Up, socket: &str, arguments: &[&str]) -> Self {
        let (socket, mut command) = (up.directory.join(socket), up.command(&["volume", "serve"]));
        command.args(arguments).arg("--socket").arg(&socket);
        let mut process = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::null()));
        let uri = BufReader::new(process.stdout.take().unwrap())
            .lines()
            .next()
            .expect("the server starts")
            .unwrap();
        Self { process, socket, uri }
    }

    /// Stops the server in order, and returns its exit code.
    pub(crate) fn stop(mut self) -> Option<i32> {
        signal(Signal::TERM, self.process.id());
        self.process.exit_code()
    }

    /// Connects with the oldest option, so replies are simple ones.
    pub(crate) fn connect(&self) -> Nbd {
        let mut nbd = Nbd { stream: UnixStream::connect(&self.socket).unwrap(), size_bytes: 0 };
        nbd.stream.set_read_timeout(Some(LIMIT)).unwrap();
        nbd.stream.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0").unwrap();
        nbd.size_bytes = u64::from_be_bytes(nbd.take(28)[18..26].try_into().unwrap());
        nbd
    }
}

pub(crate) struct Nbd {
    stream: UnixStream,
    pub(crate) size_bytes: u64,
}

pub(crate) fn head(command: u16, offset: u64, length: u32) -> Vec<u8> {
    [
        &b"\x25\x60\x95\x13\0\0"[..],
        &command.to_be_bytes(),
        b"a cookie",
        &offset.to_be_bytes(),
        &length.to_be_bytes(),
    ]
    .concat()
}

impl Nbd {
    /// Returns the error number of a request without data.
    pub(crate) fn ask(&mut self, command: u16, offset: u64, length: u32) -> u8 {
        self.exchange(&head(command, offset, length))
    }

    pub(crate) fn write(&mut self, offset: u64, data: &[u8]) -> u8 {
        self.exchange(&[&head(WRITE, offset, data.len() as u32), data].concat())
    }

    pub(crate) fn read(&mut self, offset: u64, length: usize) -> Vec<u8> {
        assert_eq!(self.ask(READ, offset, length as u32), 0);
        self.take(length)
    }

    pub(crate) fn is_closed_by(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).unwrap();
        matches!(self.stream.read(&mut [0]), Ok(0))
    }

    pub(crate) fn exchange(&mut self, request: &[u8]) -> u8 {
        self.stream.write_all(request).unwrap();
        let reply = self.take(16);
        assert_eq!([&reply[..7], &reply[8..]].concat(), b"\x67\x44\x66\x98\0\0\0a cookie");
        reply[7]
    }

    fn take(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }
}
