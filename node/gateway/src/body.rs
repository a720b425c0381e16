//! Reads the bodies of requests, with limits on their size, on the memory of all bodies together, and on time.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::header::EXPECT;

use crate::pool::Share;
use crate::response::FREE_BYTES;
use crate::{HttpRequest, Refusal, Requester};

/// Maximum number of bytes that are discarded of a refused body. The connection is closed if there are more.
const DISCARDED_BYTES_MAX: usize = 1 << 30;
/// Deadline for a body that is read as a whole, or discarded.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A body in memory. Its share of the memory is free again when this value is dropped.
#[derive(Debug)]
pub struct WholeBody {
    /// The content, as the client has sent it.
    pub bytes: Bytes,
    pub(crate) share: Share,
}

impl Requester {
    /// Reserves memory for a body of this size, or refuses the request if the client has its share.
    pub fn reserve(&self, bytes: u64) -> Result<Share, Refusal> {
        self.take(&self.pools().bodies, usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Lets reserved memory grow to this size.
    pub fn reserve_more(&self, share: &mut Share, bytes: usize) -> Result<(), Refusal> {
        if share.grow(bytes, 0) { Ok(()) } else { Err(self.refusal(&self.pools().bodies)) }
    }

    /// Reads a whole body of at most `bytes_max` bytes. The client must still have its rights afterwards.
    pub async fn read(
        &self,
        mut body: impl Body<Data = Bytes, Error = hyper::Error> + Unpin,
        bytes_max: u32,
    ) -> Result<WholeBody, Refusal> {
        let pool = &self.pools().bodies;
        let whole = read_whole(&mut body, bytes_max, pool.overdraw(self.holder(None), 0), || {
            self.refusal(pool)
        })
        .await?;
        self.confirm()?;
        Ok(whole)
    }
}

/// Reads a body into a share that grows as the bytes arrive, so a slow client holds only what it has sent.
pub(crate) async fn read_whole(
    body: &mut (impl Body<Data = Bytes, Error = hyper::Error> + Unpin),
    bytes_max: u32,
    mut share: Share,
    no_room: impl Fn() -> Refusal,
) -> Result<WholeBody, Refusal> {
    let check = |bytes: u64| {
        if bytes > bytes_max.into() { Err(Refusal::BodyTooLarge(bytes_max.into())) } else { Ok(()) }
    };
    check(body.size_hint().lower())?;
    let read = async {
        let mut whole = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(Refusal::BodyBroken)?.into_data() else { continue };
            check((whole.len() + data.len()) as u64)?;
            if !share.grow((whole.len() + data.len()).saturating_sub(FREE_BYTES), 0) {
                return Err(no_room());
            }
            whole.extend_from_slice(&data);
        }
        Ok(WholeBody { bytes: whole.freeze(), share })
    };
    tokio::time::timeout(WHOLE_TIMEOUT, read).await.map_err(|_| Refusal::BodyTooSlow)?
}

/// Receives and drops the body of a refused request, while the answer is sent. This takes no memory.
///
/// Most clients read the answer only after they have sent the whole body. If the server closed the connection instead, they
/// would see a broken connection, and send the request again.
pub fn discard_body(request: HttpRequest) {
    // After `Expect: 100-continue`, the client waits for the answer and then sends no body.
    if request.body().is_end_stream() || request.headers().contains_key(EXPECT) {
        return;
    }
    let (mut body, mut bytes) = (request.into_body(), 0);
    tokio::spawn(tokio::time::timeout(WHOLE_TIMEOUT, async move {
        while bytes <= DISCARDED_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    }));
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use quoit_protocol::share::Tenant;

    use super::*;
    use crate::pool::Pool;

    #[tokio::test]
    async fn a_body_takes_only_the_memory_of_what_has_arrived() {
        let pool = Pool::new("bodies", 12 * FREE_BYTES);
        let read = async |chunks, bytes_max| {
            let frames = stream::repeat_with(|| Ok(Frame::data(Bytes::from(vec![0; FREE_BYTES]))));
            let mut body = StreamBody::new(frames.take(chunks).chain(stream::pending()));
            read_whole(&mut body, bytes_max, pool.overdraw(Tenant::of("a").into(), 0), || {
                Refusal::NoRoom("bodies")
            })
            .await
        };
        let mut stalled = Box::pin(read(4, 16 << 20));
        assert!((&mut stalled).now_or_never().is_none());
        assert!(read(7, 16 << 20).now_or_never().is_none());
        assert!(matches!(read(8, 16 << 20).await, Err(Refusal::NoRoom(_))));
        assert!(matches!(read(5, 4_999).await, Err(Refusal::BodyTooLarge(4_999))));
    }
}
