//! The admission of the reads of lanes.

use quoit_protocol::feed::{KeyFilter, LanePosition, ReadLane};
use quoit_protocol::{Failure, FailureCode};

use super::{admit, invalid};
use crate::cluster::ClientRequestId;
use crate::feed::watch::LaneRead;
use crate::messages::lane::LaneId;
use crate::messages::operation::not_done;
use crate::turn::Turn;

/// Checks the read of a lane. With the read: whether the cluster record still has its feed.
pub(crate) fn admit_lane_read(
    client: ClientRequestId,
    request: ReadLane,
    turn: &mut Turn<'_>,
) -> Result<(LaneRead, bool), Failure> {
    let deadline = admit(&request.head, turn)?.deadline;
    let (record, table) = (turn.cluster.record()?, request.head.table);
    // The id of a feed is the epoch in which it was turned on.
    if request.feed.0 > record.epoch.0 {
        let reason = "this node has not heard of the feed yet: try again";
        return Err(not_done(FailureCode::NotServing, reason));
    }
    let Some(tracking) = record.table_by_id(table).and_then(|table| table.tracking.as_ref()) else {
        return Err(invalid(
            "the table has no feed: turn it on with `quoit tables alter --feed on`",
        ));
    };
    let Some(lane) = request.lane().filter(|lane| tracking.lanes.contains(*lane)) else {
        return Err(invalid(format!("the table's lanes are 0 to {}", tracking.lanes.get() - 1)));
    };
    if request.from == LanePosition::Number(0) {
        return Err(invalid("the events of a lane are numbered from 1 on"));
    }
    let key_bytes = request.filter.as_ref().map_or(0, KeyFilter::size_bytes);
    if key_bytes > turn.cluster.limits().key_bytes_max as usize {
        return Err(invalid("the key to watch is longer than keys may be"));
    }
    let is_kept = tracking.feed_by_id(request.feed).is_some();
    let place = (LaneId { table, lane }, tracking.log);
    Ok((LaneRead::new(client, request, place, (turn.instant(), deadline)), is_kept))
}
