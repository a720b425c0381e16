//! The checks of a written value, of its context, and of the replicas that must store it.

use bytes::Bytes;
use quoit_protocol::{Failure, FailureCode, value_checksum};
use quoit_storage::layout::StoredKey;
use quoit_storage::version::{Content, VersionVector};

use super::{adopt_client_time, invalid};
use crate::cluster::Cluster;
use crate::cluster::quorum::Tally;
use crate::messages::context;
use crate::messages::operation::not_done;
use crate::turn::Turn;

/// The versions that the context of a client's request covers. A context from the table that this one has replaced covers none.
pub(super) fn open_context(
    key: &StoredKey,
    context: &Bytes,
    cluster: &Cluster,
) -> Result<VersionVector, Failure> {
    let record = cluster.record()?;
    context::open(record.cluster, record.ring_key, key, context).or_else(|error| {
        let former = open_former_context(key, context, cluster);
        former.map(|_| VersionVector::default()).ok_or_else(|| invalid(error.to_string()))
    })
}

/// The versions that a context covers in the table that the key's table has replaced; `None` if it is not from there.
pub(super) fn open_former_context(
    key: &StoredKey,
    context: &Bytes,
    cluster: &Cluster,
) -> Option<VersionVector> {
    let record = cluster.consensus.current()?;
    let former = record.table_by_id(key.table())?.predecessor?;
    let key = StoredKey::new(key.token(), former, &key.partition(), &key.sort()).ok()?;
    context::open(record.cluster, record.ring_key, &key, context).ok()
}

/// Checks a value to be written; `None` deletes the key. Returns the bytes as well if the value is out-of-line.
pub(super) fn content_of(
    key: &StoredKey,
    value: Option<Bytes>,
    checksum: u64,
    cluster: &Cluster,
) -> Result<(Content, Option<Bytes>), Failure> {
    let Some(bytes) = value else { return Ok((Content::Tombstone, None)) };
    check_value(key, &bytes, checksum, cluster)?;
    Ok(Content::of_value(bytes, checksum))
}

/// Checks the size and the checksum of a value.
pub(super) fn check_value(
    key: &StoredKey,
    value: &[u8],
    checksum: u64,
    cluster: &Cluster,
) -> Result<(), Failure> {
    let limit = cluster.limits().value_bytes_max as usize;
    if value.len() > limit {
        let reason = format!("the value has {} bytes; a value may have {limit}", value.len());
        return Err(invalid(reason));
    }
    if value_checksum(key.token(), value) != checksum {
        let reason = "the value does not have the checksum that came with it: send it again";
        return Err(invalid(reason));
    }
    Ok(())
}

/// Refuses a write if too few replicas can be reached to acknowledge it.
pub(super) fn verify_reachable(tally: &Tally, cluster: &Cluster) -> Result<(), Failure> {
    let nodes = tally.nodes().filter(|node| cluster.is_reachable(*node));
    if tally.can_reach(nodes.clone()) {
        return Ok(());
    }
    let (reachable, replicas, required, place) = match tally.unreachable_part(nodes.clone()) {
        Some((part, reachable)) => {
            let place = cluster.in_datacenter_of(&part.nodes);
            (reachable, part.nodes.len(), part.count, place)
        }
        None => (tally.count_nodes(nodes), tally.replica_count(), tally.required(), String::new()),
    };
    Err(Failure {
        required: u8::try_from(required).unwrap_or(u8::MAX),
        ..not_done(
            FailureCode::Unavailable,
            format!(
                "only {reachable} of the key's {replicas} replicas{place} can be reached, and \
                 {required} must acknowledge; nothing was written"
            ),
        )
    })
}

/// Adopts the time of a context, so that the new dot is greater than all that the client has read.
pub(super) fn adopt_context_time(
    context: &VersionVector,
    turn: &mut Turn<'_>,
) -> Result<(), Failure> {
    adopt_client_time(context.greatest(), turn).map_err(|failure| match failure.code {
        // A client reacts to `TimeAhead` by setting its session back to this node's time and repeating the
        // request. That would not help here, because the context would be the same.
        FailureCode::TimeAhead => invalid(
            "the context contains a time far ahead of this node's clock: check the clocks of the \
             cluster's nodes",
        ),
        _ => failure,
    })
}
