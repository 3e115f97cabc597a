//! A shared pointer whose contents the compiler does not look into.
//!
//! To prove that a future is `Send`, the compiler walks every type that it holds, and it does so
//! again for each future. The state of the transport, the streams and the node reaches thousands of
//! types. Behind a trait object it is walked once; `docs/design/node.md` has what that saves.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// Works like an [`Arc`], at the cost of one indirect call for each access.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Moves a value behind the pointer.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, out)
    }
}
