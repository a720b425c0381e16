//! Types that can be used as keys: a text or byte string, or a pair of partition key and sort key.

use bytes::Bytes;
use quoit_protocol::Key;

/// A type that can be used as partition key or sort key: texts and bytes.
///
/// ```
/// use quoit_client::{IntoKey, Key, KeyPart};
///
/// fn of_user(user: impl KeyPart, day: u16) -> Key {
///     (user, &day.to_be_bytes()).into_key()
/// }
/// assert_eq!(of_user("alice", 1).partition, of_user(b"alice", 2).partition);
/// ```
pub trait KeyPart {
    /// Converts the value to bytes.
    fn into_bytes(self) -> Bytes;
}

/// A type that can be used as key: a [`KeyPart`] is a partition key without sort key, and a pair of them is
/// partition key and sort key.
///
/// ```
/// # quoit_sandbox::with_table(async |diary| {
/// use quoit_client::Context;
///
/// diary.put(("alice", "monday"), "rain", &Context::none()).await?;
/// assert!(!diary.get(("alice", "monday")).await?.is_absent());
/// assert!(diary.get("alice").await?.is_absent());
/// # Ok(()) });
/// ```
pub trait IntoKey {
    /// Converts the value to a key.
    fn into_key(self) -> Key;
}

macro_rules! parts {
    ($($part:ty: |$value:ident| $bytes:expr),+ $(,)?) => {$(
        impl KeyPart for $part {
            fn into_bytes(self) -> Bytes {
                let $value = self;
                $bytes
            }
        }

        impl IntoKey for $part {
            fn into_key(self) -> Key {
                Key { partition: KeyPart::into_bytes(self), sort: Bytes::new() }
            }
        }
    )+};
}

parts! {
    &str: |text| Bytes::copy_from_slice(text.as_bytes()),
    &String: |text| Bytes::copy_from_slice(text.as_bytes()),
    String: |text| Bytes::from(text),
    &[u8]: |bytes| Bytes::copy_from_slice(bytes),
    &Vec<u8>: |bytes| Bytes::copy_from_slice(bytes),
    Vec<u8>: |bytes| Bytes::from(bytes),
    Bytes: |bytes| bytes,
    &Bytes: |bytes| bytes.clone(),
}

impl<const LENGTH: usize> KeyPart for &[u8; LENGTH] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl<const LENGTH: usize> IntoKey for &[u8; LENGTH] {
    fn into_key(self) -> Key {
        Key { partition: KeyPart::into_bytes(self), sort: Bytes::new() }
    }
}

impl<P: KeyPart, S: KeyPart> IntoKey for (P, S) {
    fn into_key(self) -> Key {
        Key { partition: self.0.into_bytes(), sort: self.1.into_bytes() }
    }
}

impl IntoKey for Key {
    fn into_key(self) -> Key {
        self
    }
}

impl IntoKey for &Key {
    fn into_key(self) -> Key {
        self.clone()
    }
}
