//! What the tests of encoded requests share.

use bytes::BytesMut;
use quoit_protocol::ClientRequest;
use quoit_protocol::frame::{BODY_BYTES_MAX, Frame, take_frame};

pub(crate) fn frame_of(request: &ClientRequest) -> Frame {
    let mut buffer = BytesMut::new();
    request.put(17, &mut buffer);
    take_frame(&mut buffer, BODY_BYTES_MAX).expect("intact").expect("whole")
}

/// Checks that a cut or longer request is refused, and that a corrupt one causes no panic.
pub(crate) fn check_damaged(frame: &Frame) {
    for length in 0..frame.body.len() {
        let cut = Frame { body: frame.body.slice(..length), ..frame.clone() };
        assert!(ClientRequest::read(&cut).is_err(), "{length} bytes of {frame:?}");
        for flip in [1, 0x80, 0xff] {
            let mut body = frame.body.to_vec();
            body[length] ^= flip;
            let _ = ClientRequest::read(&Frame { body: body.into(), ..frame.clone() });
        }
    }
    let longer = [&frame.body[..], &[0]].concat();
    assert!(ClientRequest::read(&Frame { body: longer.into(), ..frame.clone() }).is_err());
}
