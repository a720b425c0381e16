//! The versions and the name of the client protocol.

/// The newest client protocol that this program speaks. Both sides name a range of versions, and use the greatest
/// version that is in both.
///
/// A node closes the connection when it receives an unknown message or field. So these are sent only to nodes that
/// speak at least the version:
/// - 6: [`TableChange::Alter`], [`TableChange::CreatePlaced`], [`AskMembers`], [`ChangeMembers`] and [`ChangeKey`]; and the field `expiry` of [`Write`].
/// - 7: [`EditKey`](crate::edit::EditKey), the changes of tables with a schema, [`ScanDescending`](crate::ScanDescending),
///   [`AskTime`], [`AskOrigins`], [`AskAccess`], [`KeyAction::PutExpiring`], [`KeyAction::AddExpiring`] and [`SnapshotAction::CreateWithId`];
///   the changes of members with names, ordered tables, buckets, quotas, [`ExportKeys`](crate::ExportKeys), and the requests in [`backup`](crate::backup), [`index`](crate::index) and [`founding`](crate::founding).
/// - 8: [`RunScrub`](crate::RunScrub), [`AskNewerRecord`](crate::AskNewerRecord), the jobs in a status, the attempt of an edit, the rules for [tenants](quoit_ring::access::TENANTS_SINCE), [`AskPartGaps`](crate::snapshot::AskPartGaps),
///   composite indexes, and [point-in-time recovery](crate::past).
/// - 9: the changes that move names, the list of [kept tables](crate::kept),
///   [`AskTable`](crate::rights::AskTable), [quotas of prefixes](quoit_ring::PREFIX_QUOTAS_SINCE), and tables whose N [nobody chooses](quoit_ring::growth).
///
/// At most one field of a message may be left out while it has its default, and it must be the last one. With two
/// such fields, a decoder would take the second for the first.
///
/// [`TableChange::Alter`]: crate::TableChange::Alter
/// [`TableChange::CreatePlaced`]: crate::TableChange::CreatePlaced
/// [`AskMembers`]: crate::members::AskMembers
/// [`ChangeMembers`]: crate::members::ChangeMembers
/// [`ChangeKey`]: crate::change::ChangeKey
/// [`AskAccess`]: crate::access::AskAccess
/// [`AskTime`]: crate::change::AskTime
/// [`KeyAction::PutExpiring`]: crate::change::KeyAction::PutExpiring
/// [`KeyAction::AddExpiring`]: crate::change::KeyAction::AddExpiring
/// [`AskOrigins`]: crate::snapshot::AskOrigins
/// [`SnapshotAction::CreateWithId`]: crate::snapshot::SnapshotAction::CreateWithId
/// [`Write`]: crate::Write
pub const PROTOCOL_VERSION: u16 = 9;
/// The oldest protocol that has [`GetPart`](crate::GetPart) and [`ScanFolders`](crate::ScanFolders), for clients and for peers.
pub const PARTS_SINCE: u16 = 8;
/// The oldest client protocol that this program speaks.
pub const PROTOCOL_VERSION_MIN: u16 = 5;
/// ALPN name of client connections.
pub const ALPN_CLIENT: &[u8] = b"quoit-client";
