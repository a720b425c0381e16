//! NBD's first phase, the "fixed newstyle" negotiation. Names of constants are those of NBD's `proto.md`.

use bytes::{Buf, BufMut};

use crate::transmission::{ALLOCATION_ID, PAYLOAD_BYTES_MAX};

/// What the server sends first: two magic numbers, and the flags `FIXED_NEWSTYLE` and `NO_ZEROES`.
pub(crate) const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";
const FLAG_C_NO_ZEROES: u32 = 2;
const CLIENT_FLAGS: u32 = 3;
const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
/// Maximum size of an option's data.
const OPTION_BYTES_MAX: usize = 64 << 10;
const ALIGNMENT_BYTES: u32 = 1;
const PREFERRED_BYTES: u32 = 4_096;
const ALLOCATION: &[u8] = b"base:allocation";

const OPT_EXPORT_NAME: u32 = 1;
const OPT_ABORT: u32 = 2;
const OPT_LIST: u32 = 3;
const OPT_INFO: u32 = 6;
const OPT_GO: u32 = 7;
const OPT_STRUCTURED_REPLY: u32 = 8;
const OPT_LIST_META_CONTEXT: u32 = 9;
const OPT_SET_META_CONTEXT: u32 = 10;

const REP_ACK: u32 = 1;
const REP_SERVER: u32 = 2;
const REP_INFO: u32 = 3;
const REP_META_CONTEXT: u32 = 4;
const INFO_EXPORT: [u8; 2] = [0, 0];
const INFO_BLOCK_SIZE: [u8; 2] = [0, 3];
const ERR_UNSUP: Refusal = (0x8000_0001, "this server does not have the option");
const ERR_INVALID: Refusal = (0x8000_0003, "the option is malformed, or comes too early");
const ERR_UNKNOWN: Refusal = (0x8000_0006, "this server has another volume: leave out the name");

/// `HAS_FLAGS`, `SEND_FLUSH` and `CAN_MULTI_CONN`.
const FLAGS_OF_ALL: u16 = 1 | 1 << 2 | 1 << 8;
const FLAG_READ_ONLY: u16 = 1 << 1;
/// `SEND_FUA`, `SEND_TRIM`, `SEND_WRITE_ZEROES` and `SEND_FAST_ZERO`.
const FLAGS_OF_WRITABLE: u16 = 1 << 3 | 1 << 5 | 1 << 6 | 1 << 11;

/// The type and the text of a reply that refuses an option.
type Refusal = (u32, &'static str);
/// The type and the data of any other reply.
type Reply = (u32, Vec<u8>);

/// The only export of a server. The empty name stands for it too.
pub(crate) struct Export<'a> {
    pub(crate) name: &'a str,
    pub(crate) size_bytes: u64,
    pub(crate) is_read_only: bool,
}

/// What a client has chosen so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Terms {
    omits_zeroes: bool,
    pub(crate) is_structured: bool,
    /// Whether the client may ask where the holes are.
    pub(crate) has_allocation: bool,
}

/// What follows the answer to an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Option,
    Transmission,
    Close,
}

/// The number of an option and the length of its data; `None` if the connection must be closed.
pub(crate) fn option_head(head: &[u8; 16]) -> Option<(u32, usize)> {
    let mut rest = head.strip_prefix(b"IHAVEOPT")?;
    Some((rest.get_u32(), rest.get_u32() as usize))
        .filter(|(_, length)| *length <= OPTION_BYTES_MAX)
}

impl Terms {
    /// The terms after the client's flags; `None` if one is unknown.
    pub(crate) fn of(flags: u32) -> Option<Self> {
        (flags & !CLIENT_FLAGS == 0)
            .then(|| Self { omits_zeroes: flags & FLAG_C_NO_ZEROES != 0, ..Self::default() })
    }

    /// Returns the bytes that answer an option.
    pub(crate) fn answer(
        &mut self,
        option: u32,
        data: &[u8],
        export: &Export<'_>,
    ) -> (Vec<u8>, Next) {
        if option == OPT_EXPORT_NAME {
            // This option is older than replies, so it has no way to refuse.
            let bytes =
                [export.description(), vec![0; if self.omits_zeroes { 0 } else { 124 }]].concat();
            return export
                .check_name(data)
                .map_or((Vec::new(), Next::Close), |()| (bytes, Next::Transmission));
        }
        let replies = self.replies(option, data, export);
        let next = match option {
            OPT_GO if replies.is_ok() => Next::Transmission,
            OPT_ABORT => Next::Close,
            _ => Next::Option,
        };
        let last = replies.as_ref().map_or_else(
            |(kind, text)| (*kind, text.as_bytes().to_vec()),
            |_| (REP_ACK, Vec::new()),
        );
        let mut bytes = Vec::new();
        for (kind, data) in replies.unwrap_or_default().into_iter().chain([last]) {
            bytes.put_u64(REPLY_MAGIC);
            bytes.extend(words(&[option, kind, data.len() as u32]));
            bytes.extend(data);
        }
        (bytes, next)
    }

    /// The replies before the final acknowledgement.
    fn replies(
        &mut self,
        option: u32,
        mut data: &[u8],
        export: &Export<'_>,
    ) -> Result<Vec<Reply>, Refusal> {
        match option {
            OPT_ABORT => Ok(Vec::new()),
            OPT_LIST | OPT_STRUCTURED_REPLY if !data.is_empty() => Err(ERR_INVALID),
            OPT_LIST => Ok(vec![(
                REP_SERVER,
                [&words(&[export.name.len() as u32]), export.name.as_bytes()].concat(),
            )]),
            OPT_STRUCTURED_REPLY => {
                self.is_structured = true;
                Ok(Vec::new())
            }
            OPT_INFO | OPT_GO => {
                export.check_name(take_string(&mut data)?)?;
                data.try_get_u16()
                    .ok()
                    .filter(|count| 2 * usize::from(*count) == data.len())
                    .ok_or(ERR_INVALID)?;
                let sizes = words(&[ALIGNMENT_BYTES, PREFERRED_BYTES, PAYLOAD_BYTES_MAX]);
                let infos = [(INFO_EXPORT, export.description()), (INFO_BLOCK_SIZE, sizes)];
                Ok(infos.map(|(kind, data)| (REP_INFO, [&kind[..], &data].concat())).into())
            }
            OPT_LIST_META_CONTEXT => {
                let queries = queries(data, export)?;
                Ok(allocation(
                    queries.is_empty()
                        || queries.iter().any(|it| [ALLOCATION, b"base:"].contains(it)),
                ))
            }
            OPT_SET_META_CONTEXT if self.is_structured => {
                let queries = queries(data, export);
                self.has_allocation = queries.as_ref().is_ok_and(|it| it.contains(&ALLOCATION));
                queries.map(|_| allocation(self.has_allocation))
            }
            OPT_SET_META_CONTEXT => Err(ERR_INVALID),
            _ => Err(ERR_UNSUP),
        }
    }
}

impl Export<'_> {
    fn check_name(&self, name: &[u8]) -> Result<(), Refusal> {
        if name.is_empty() || name == self.name.as_bytes() { Ok(()) } else { Err(ERR_UNKNOWN) }
    }

    /// The size and the flags.
    fn description(&self) -> Vec<u8> {
        let flags =
            FLAGS_OF_ALL | if self.is_read_only { FLAG_READ_ONLY } else { FLAGS_OF_WRITABLE };
        [&self.size_bytes.to_be_bytes()[..], &flags.to_be_bytes()].concat()
    }
}

/// The names of the contexts that an option asks for.
fn queries<'a>(mut data: &'a [u8], export: &Export<'_>) -> Result<Vec<&'a [u8]>, Refusal> {
    export.check_name(take_string(&mut data)?)?;
    let count = data.try_get_u32().or(Err(ERR_INVALID))?;
    let queries = (0..count).map(|_| take_string(&mut data)).collect();
    if data.is_empty() { queries } else { Err(ERR_INVALID) }
}

fn allocation(is_wanted: bool) -> Vec<Reply> {
    Vec::from_iter(
        is_wanted.then(|| (REP_META_CONTEXT, [&words(&[ALLOCATION_ID]), ALLOCATION].concat())),
    )
}

fn take_string<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], Refusal> {
    let length = data.try_get_u32().or(Err(ERR_INVALID))?;
    data.split_off(..length as usize).ok_or(ERR_INVALID)
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}
