//! NBD's second phase: requests and their replies. Names of constants are those of NBD's `proto.md`.

use bytes::{Buf, BufMut, Bytes};
use quoit_client::Cause;
use quoit_volumes::{Error, Stretch};

use crate::negotiation::Terms;

pub(crate) const REQUEST_BYTES: usize = 28;
/// Maximum length of a read or a write.
pub(crate) const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
/// The id of the context `base:allocation`.
pub(crate) const ALLOCATION_ID: u32 = 0;

const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

const CMD_READ: u16 = 0;
const CMD_WRITE: u16 = 1;
const CMD_DISC: u16 = 2;
const CMD_FLUSH: u16 = 3;
const CMD_TRIM: u16 = 4;
const CMD_WRITE_ZEROES: u16 = 6;
const CMD_BLOCK_STATUS: u16 = 7;

const CMD_FLAG_FUA: u16 = 1;
const CMD_FLAG_NO_HOLE: u16 = 1 << 1;
const CMD_FLAG_REQ_ONE: u16 = 1 << 3;
const CMD_FLAG_FAST_ZERO: u16 = 1 << 4;

const REPLY_FLAG_DONE: u16 = 1;
const REPLY_TYPE_OFFSET_DATA: u16 = 1;
const REPLY_TYPE_BLOCK_STATUS: u16 = 5;
const REPLY_TYPE_ERROR: u16 = 0x8001;
/// `STATE_HOLE` and `STATE_ZERO`.
const STATE_OF_HOLE: u32 = 3;

const EPERM: u32 = 1;
const EIO: u32 = 5;
const EINVAL: u32 = 22;
const ENOSPC: u32 = 28;
const ENOTSUP: u32 = 95;
const ESHUTDOWN: u32 = 108;

/// The head of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    flags: u16,
    kind: u16,
    cookie: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

/// What a valid request wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Read,
    Write,
    /// Also a trim.
    WriteZeros,
    /// Writes zeros that take space.
    Provision,
    /// Provisions only if that is faster than a write, which it never is.
    ProvisionFast,
    Flush,
    Describe,
}

/// The result of a command.
pub(crate) enum Answer {
    Done,
    Data(Vec<Bytes>),
    Stretches(Vec<Stretch>),
    /// Refuses [`Command::ProvisionFast`].
    NotFast,
    /// Refuses any command, because the server stops.
    Stopping,
}

impl Request {
    /// Reads a head. After an error, the next request cannot be found, so the connection must be closed.
    pub(crate) fn parse(head: &[u8; REQUEST_BYTES]) -> Result<Self, &'static str> {
        let mut head = head
            .strip_prefix(&REQUEST_MAGIC.to_be_bytes())
            .ok_or("a request has a wrong magic number")?;
        let request = Self {
            flags: head.get_u16(),
            kind: head.get_u16(),
            cookie: head.get_u64(),
            offset: head.get_u64(),
            length: head.get_u32(),
        };
        if request.payload_bytes() > PAYLOAD_BYTES_MAX {
            Err("a write has more than 32 MiB")
        } else {
            Ok(request)
        }
    }

    /// Number of bytes that follow the head, also if the request is refused.
    pub(crate) fn payload_bytes(&self) -> u32 {
        if self.kind == CMD_WRITE { self.length } else { 0 }
    }

    /// Number of bytes that the request or its reply keeps in memory.
    pub(crate) fn memory_bytes(&self) -> u32 {
        if matches!(self.kind, CMD_READ | CMD_WRITE) {
            self.length.min(PAYLOAD_BYTES_MAX)
        } else {
            0
        }
    }

    pub(crate) fn is_last(&self) -> bool {
        self.kind == CMD_DISC
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(self.kind, CMD_WRITE | CMD_TRIM | CMD_WRITE_ZEROES)
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.flags & CMD_FLAG_FUA != 0
    }

    /// Checks all but the place, which the device does.
    pub(crate) fn command(&self, terms: Terms) -> Result<Command, Error> {
        let invalid = |why: &str| Err(Error::Invalid(why.to_owned()));
        let (command, flags) = match self.kind {
            CMD_READ if self.length > PAYLOAD_BYTES_MAX => {
                return invalid("a read may have 32 MiB");
            }
            CMD_READ => (Command::Read, 0),
            CMD_WRITE => (Command::Write, 0),
            CMD_FLUSH => (Command::Flush, 0),
            CMD_TRIM => (Command::WriteZeros, 0),
            CMD_WRITE_ZEROES if self.flags & CMD_FLAG_NO_HOLE == 0 => {
                (Command::WriteZeros, CMD_FLAG_FAST_ZERO)
            }
            CMD_WRITE_ZEROES if self.flags & CMD_FLAG_FAST_ZERO == 0 => {
                (Command::Provision, CMD_FLAG_NO_HOLE)
            }
            CMD_WRITE_ZEROES => (Command::ProvisionFast, CMD_FLAG_NO_HOLE | CMD_FLAG_FAST_ZERO),
            CMD_BLOCK_STATUS if terms.has_allocation => (Command::Describe, CMD_FLAG_REQ_ONE),
            _ => return invalid("the command is unknown, or was not negotiated"),
        };
        if self.flags & !(flags | CMD_FLAG_FUA) == 0 {
            Ok(command)
        } else {
            invalid("a flag does not fit the command")
        }
    }

    /// The parts of the reply.
    pub(crate) fn reply(&self, outcome: Result<Answer, Error>, terms: Terms) -> Vec<Bytes> {
        let mut fields = Vec::new();
        match outcome {
            Ok(Answer::Done) => vec![self.simple(0)],
            Ok(Answer::Data(parts)) => {
                let head = match terms.is_structured {
                    true => self.structured(
                        REPLY_TYPE_OFFSET_DATA,
                        &self.offset.to_be_bytes(),
                        self.length,
                    ),
                    false => self.simple(0),
                };
                [head].into_iter().chain(parts).collect()
            }
            Ok(Answer::Stretches(stretches)) => {
                fields.put_u32(ALLOCATION_ID);
                for stretch in stretches.iter().take(if self.flags & CMD_FLAG_REQ_ONE == 0 {
                    usize::MAX
                } else {
                    1
                }) {
                    fields.put_u32(stretch.bytes as u32);
                    fields.put_u32(if stretch.is_hole { STATE_OF_HOLE } else { 0 });
                }
                vec![self.structured(REPLY_TYPE_BLOCK_STATUS, &fields, 0)]
            }
            Ok(Answer::NotFast) => {
                vec![self.error(ENOTSUP, "zeros without a hole are as slow as data", terms)]
            }
            Ok(Answer::Stopping) => vec![self.error(ESHUTDOWN, "the server stops", terms)],
            Err(error) => vec![self.error(self.errno(&error), &error.to_string(), terms)],
        }
    }

    fn error(&self, errno: u32, text: &str, terms: Terms) -> Bytes {
        if !terms.is_structured {
            return self.simple(errno);
        }
        // QEMU closes the connection if an error has more than 1,000 bytes.
        let text = format!("{text:.200}");
        let mut fields = Vec::new();
        fields.put_u32(errno);
        fields.put_u16(text.len() as u16);
        fields.extend(text.bytes());
        self.structured(REPLY_TYPE_ERROR, &fields, 0)
    }

    fn errno(&self, error: &Error) -> u32 {
        match error {
            Error::BeyondEnd if matches!(self.kind, CMD_WRITE | CMD_WRITE_ZEROES) => ENOSPC,
            error => errno_of(error),
        }
    }

    fn simple(&self, errno: u32) -> Bytes {
        [&SIMPLE_REPLY_MAGIC.to_be_bytes()[..], &errno.to_be_bytes(), &self.cookie.to_be_bytes()]
            .concat()
            .into()
    }

    /// The only chunk of a structured reply, up to the `data_bytes` that follow its fields.
    fn structured(&self, kind: u16, fields: &[u8], data_bytes: u32) -> Bytes {
        let mut bytes = Vec::with_capacity(20 + fields.len());
        bytes.put_u32(STRUCTURED_REPLY_MAGIC);
        bytes.put_u16(REPLY_FLAG_DONE);
        bytes.put_u16(kind);
        bytes.put_u64(self.cookie);
        bytes.put_u32(fields.len() as u32 + data_bytes);
        bytes.extend(fields);
        bytes.into()
    }
}

/// The number by which a client learns of a failure.
pub fn errno_of(error: &Error) -> u32 {
    match (error, error.class().cause) {
        (Error::ReadOnly, _) | (_, Cause::Forbidden) => EPERM,
        (_, Cause::Full) => ENOSPC,
        // An invalid request to the cluster is not the fault of the device's user.
        (Error::BeyondEnd | Error::Invalid(_), _) => EINVAL,
        _ => EIO,
    }
}
