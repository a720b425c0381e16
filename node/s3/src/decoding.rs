//! Properties of the readers of requests that must hold for any input. Fuzz targets check them: see `node/src/decoding.rs`.

use bytes::Bytes;
use hyper::HeaderMap;

use crate::error::Error;
use crate::payload::Decoder;
use crate::xml::Element;
use crate::{cors, lifecycle, multipart, objects};

/// Maximum length of an error's text, in bytes.
const ERROR_BYTES_MAX: usize = 2_048;

/// Reads a body as each kind of document. A refusal is short and blames the client, and the rules that are stored read back.
pub fn documents(bytes: &[u8]) {
    let outcomes = [
        Element::parse(bytes, objects::DELETION_ROOT)
            .and_then(|it| objects::read_deletion(&it).map(drop)),
        Element::parse(bytes, multipart::ROOT).and_then(|it| multipart::read_parts(&it).map(drop)),
        Element::parse(bytes, cors::ROOT)
            .and_then(|it| cors::Rules::read(&it))
            .map(|it| assert_eq!(cors::Rules::parse(&it.text()), it)),
        Element::parse(bytes, lifecycle::ROOT)
            .and_then(|it| lifecycle::Rules::read(&it))
            .map(|it| assert_eq!(lifecycle::Rules::parse(&it.text()), it)),
    ];
    for error in outcomes.into_iter().filter_map(Result::err) {
        assert!(
            error.code.outcome() == "refused" && error.message.len() <= ERROR_BYTES_MAX,
            "{error:?}"
        );
    }
}

/// Decodes a body in `aws-chunked`. The result does not depend on how the body arrives.
pub fn chunks(bytes: &[u8]) {
    let whole = decode_in_pieces(bytes, bytes.len().max(1));
    assert!(whole.iter().all(|(data, _)| data.len() <= bytes.len()));
    for piece in [1, 7] {
        assert_eq!(decode_in_pieces(bytes, piece), whole);
    }
}

/// The data and the trailer of a body that arrives in pieces of this size.
pub(crate) fn decode_in_pieces(body: &[u8], piece: usize) -> Result<(Vec<u8>, HeaderMap), Error> {
    let (mut decoder, mut data) = (Decoder::new(None), Vec::new());
    for mut input in body.chunks(piece).map(Bytes::copy_from_slice) {
        while let Some(bytes) = decoder.decode(&mut input)? {
            data.extend(bytes);
        }
    }
    Ok((data, decoder.finish()?))
}
