//! Properties of the reading and validation of requests that must hold for any input. A fuzz target checks them: see
//! `node/src/decoding.rs`.

use crate::error::Kind;
use crate::operation::OPERATIONS;

/// Maximum size of the answer to an invalid request. An error repeats only excerpts of the request.
const ERROR_BYTES_MAX: usize = 256 << 10;

/// Reads a body as the request of each operation. No operation may panic, or blame the server.
pub fn requests(body: &[u8]) {
    for operation in &OPERATIONS {
        let Err(error) = (operation.validate)(body) else { continue };
        let is_of_client =
            matches!(error.kind, Kind::Serialization | Kind::Validation | Kind::LimitExceeded);
        assert!(is_of_client, "{}: {error:?}", operation.name);
        assert!(error.to_json().len() <= ERROR_BYTES_MAX, "{}: {error:?}", operation.name);
    }
}
