//! Changes of the source's definition while a mirror exists. The target follows the time to live, and the other changes are reported.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use crate::error::MirrorError;
use crate::mirror::Mirror;
use crate::preparation::check_expiry;

/// How often the source is described.
const INTERVAL: Duration = Duration::from_secs(5);

/// Calls [`check`] regularly.
pub(crate) async fn watch(mirror: &Mirror<'_>) -> Result<Infallible, MirrorError> {
    loop {
        sleep(INTERVAL).await;
        check(mirror).await?;
    }
}

/// Follows or reports what has changed since the last call, which may have been in an earlier run.
pub(crate) async fn check(mirror: &Mirror<'_>) -> Result<(), MirrorError> {
    let _only_one = mirror.checking.lock().await;
    let context = mirror.context;
    let source = context.source.definition().await?;
    if source.identity() != mirror.definition.identity() {
        return Err(MirrorError::Gap("another table has replaced the source".to_owned()));
    }
    follow_expiry(mirror).await?;
    let present = source.settings();
    let former = mirror.state.borrow_mut().settings.replace(present.clone());
    let former = former.as_ref().unwrap_or(&present);
    for name in BTreeSet::from_iter(former.keys().chain(present.keys())) {
        if former.get(name) != present.get(name) {
            let now = present.get(name).map_or("none", String::as_str);
            context.observer.note(&format!(
                "the source has changed {name} to {now}; the target keeps its own, unless you change it with UpdateTable"
            ));
        }
    }
    Ok(())
}

/// Every step may be repeated after a kill, because the state changes last.
async fn follow_expiry(mirror: &Mirror<'_>) -> Result<(), MirrorError> {
    let context = mirror.context;
    let wanted = context.source.expiry_attribute().await?;
    let held = context.target.expiry_attribute().await?;
    let known = {
        let mut state = mirror.state.borrow_mut();
        // The file of an earlier release does not say what the source had. The target got its attribute from there.
        if state.settings.is_none() {
            state.expiry.clone_from(&held);
        }
        state.expiry.clone()
    };
    if wanted == known {
        return check_expiry(wanted.as_deref(), held.as_deref());
    }
    if let Some(ended) = held.as_deref().filter(|_| held != wanted) {
        context.target.set_expiry(ended, false).await.map_err(|error| {
            error.advised(&format!(
                "the source's items no longer expire by {ended}, but the target still deletes them: turn its time to live off, \
                 and run the same command again"
            ))
        })?;
        context.observer.note(&format!("as in the source, items no longer expire by {ended}"));
    }
    context.target.await_end_of_expiry().await?;
    if let Some(attribute) = wanted.as_deref().filter(|_| held != wanted) {
        // AWS refuses a second change within an hour. The source's deletions reach the target by the stream all the same.
        context.observer.note(&match context.target.set_expiry(attribute, true).await {
            Ok(()) => format!("as in the source, items expire by {attribute}"),
            Err(error @ MirrorError::Call { .. }) => format!(
                "the source's items expire by {attribute}, but {error}: turn the target's time to live on before the cut-over"
            ),
            Err(error) => return Err(error),
        });
    }
    let mut state = mirror.state.borrow_mut();
    // The target has deleted by the former attribute until now, and the source has not.
    state.must_copy_again |= known.is_some();
    state.expiry = wanted;
    Ok(())
}
