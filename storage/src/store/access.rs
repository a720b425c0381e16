//! A reader's access to what the writer changes. Tests let the writer run before each access.

use std::ops::Deref;
use std::sync::Arc;

/// A reference to the tables or to shared state. Outside tests it is a plain [`Arc`].
pub(super) struct Access<T: ?Sized>(pub(super) Arc<T>);

impl<T: ?Sized> Clone for Access<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> Deref for Access<T> {
    type Target = T;

    fn deref(&self) -> &T {
        #[cfg(test)]
        super::tests::interleavings::let_others_run();
        &self.0
    }
}
