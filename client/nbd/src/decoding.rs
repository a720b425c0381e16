//! Reads any bytes as those of an NBD client, for fuzzing and property tests.

use crate::negotiation::{Export, Next, Terms, option_head};
use crate::transmission::{Answer, Command, PAYLOAD_BYTES_MAX, Request};

/// Panics if a parser does, or if it accepts more than its limits. The input also counts as a size on the command line.
pub fn check(bytes: &[u8]) {
    assert_ne!(quoit_cli::parse_size(&String::from_utf8_lossy(bytes)), Ok(0));
    converse(bytes, &mut Vec::new());
}

/// Collects the valid commands until the input ends or the server would close the connection.
fn converse(mut input: &[u8], commands: &mut Vec<Command>) -> Option<()> {
    let export = Export { name: "disk", size_bytes: 1 << 30, is_read_only: false };
    let (mut terms, mut next) = (Terms::of(u32::from_be_bytes(*take(&mut input)?))?, Next::Option);
    while next == Next::Option {
        let (option, length) = option_head(take(&mut input)?)?;
        let answer;
        (answer, next) = terms.answer(option, input.split_off(..length)?, &export);
        assert!(answer.len() < 200 && (terms.is_structured || !terms.has_allocation));
    }
    (next == Next::Transmission).then_some(())?;
    loop {
        let request = Request::parse(take(&mut input)?).ok().filter(|it| !it.is_last())?;
        assert!(
            request.payload_bytes() <= request.memory_bytes()
                && request.memory_bytes() <= PAYLOAD_BYTES_MAX
        );
        input.split_off(..request.payload_bytes() as usize)?;
        let answer =
            request.command(terms).inspect(|it| commands.push(*it)).map(|command| match command {
                Command::Read => Answer::Data(Vec::new()),
                Command::Describe => Answer::Stretches(Vec::new()),
                Command::Write | Command::WriteZeros | Command::Provision | Command::Flush => {
                    Answer::Done
                }
                Command::ProvisionFast => Answer::NotFast,
            });
        assert!(request.reply(answer, terms)[0].len() < 1_000);
    }
}

fn take<'a, const N: usize>(input: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A client that asks for structured replies and holes, and then sends each kind of request with the length 0.
    fn conversation() -> Vec<u8> {
        let options: [(u8, &[u8]); 3] = [
            (8, b""),
            (10, b"\0\0\0\0\0\0\0\x01\0\0\0\x0fbase:allocation"),
            (7, b"\0\0\0\x04disk\0\0"),
        ];
        let options = options.map(|(option, data)| {
            [b"IHAVEOPT", &[0, 0, 0, option, 0, 0, 0, data.len() as u8], data].concat()
        });
        let requests = [0, 1, 3, 4, 5, 6, 7, 2, 0]
            .map(|kind| [&b"\x25\x60\x95\x13\0\0\0"[..], &[kind], &[0; 20]].concat());
        [vec![0, 0, 0, 3], options.concat(), requests.concat()].concat()
    }

    #[test]
    fn an_unknown_command_is_skipped_and_nothing_follows_the_last_one() {
        use Command::*;
        let mut commands = Vec::new();
        converse(&conversation(), &mut commands);
        assert_eq!(commands, [Read, Write, Flush, WriteZeros, WriteZeros, Describe]);
    }

    proptest! {
        #[test]
        fn no_damaged_or_truncated_conversation_panics(changes: [(prop::sample::Index, u8); 2], end: prop::sample::Index) {
            let mut bytes = conversation();
            changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
            check(&bytes);
            check(&bytes[..end.index(bytes.len())]);
        }
    }
}
