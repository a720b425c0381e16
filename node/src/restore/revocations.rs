//! Restores the revocations of a snapshot. A new cluster with the former secret would otherwise accept the revoked certificates.

use quoit_admin::count_of;
use quoit_cli::{CommandError, change_access, note};
use quoit_client::{Client, MembersError};
use quoit_protocol::access::AccessAction;
use quoit_ring::ClusterRecord;
use quoit_ring::access::{Access, AccessChange};

use super::clock::Clock;

/// Adds the revocations that the cluster lacks.
pub(super) async fn restore(
    client: &Client,
    snapshot: &ClusterRecord,
    clock: Clock,
) -> Result<(), CommandError> {
    let mut revoked = snapshot.access().revoked.clone();
    revoked.retain(|it| it.expires.is_none_or(|end| end > clock.now().wall()));
    let wanted = Access { revoked, ..Access::default() };
    let failed =
        |error: CommandError| error.prefixed("the revocations of the snapshot cannot be restored");
    let missing = match missing_of(client, &wanted).await {
        // Only an administrator can have removed a revocation from the snapshot's own cluster, and others cannot undo that.
        Err(CommandError::Forbidden(_)) if snapshot.ring_key == client.record().ring_key => {
            return Ok(());
        }
        missing => missing.map_err(failed)?,
    };
    if missing.revoked.is_empty() {
        return Ok(());
    }
    let count = count_of(missing.revoked.len() as u64, "revocation");
    if let Err(error) = change_access(client, AccessChange::Add(missing), &[]).await {
        // A member that is down must not prevent a restore. It learns the decided revocations with the restored tables.
        if !missing_of(client, &wanted).await.is_ok_and(|it| it.revoked.is_empty()) {
            return Err(failed(error));
        }
    }
    note(&format!("{count} of the snapshot restored"));
    Ok(())
}

/// The rules that the first member to answer lacks.
async fn missing_of(client: &Client, wanted: &Access) -> Result<Access, CommandError> {
    if wanted.revoked.is_empty() {
        return Ok(Access::default());
    }
    let mut failure = MembersError::Closed;
    for member in &client.record().members {
        match client.access(member.id, AccessAction::Show).await {
            Ok(answer) => return Ok(wanted.without(&answer.rules)),
            Err(error @ MembersError::Forbidden { .. }) => return Err(error.into()),
            Err(error) => failure = error,
        }
    }
    Err(failure.into())
}
