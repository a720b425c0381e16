//! The kind of a table, and all that follows from it. Other packages ask here, and never read the flags of a [`Table`].

use crate::{Bucket, Companion, Table, TableId};

/// What a table is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableKind {
    /// Its values are any bytes.
    Plain,
    /// Its values are items, as its schema says.
    Items,
    /// Its keys can be read in order.
    Ordered,
    /// Its values are the manifests of objects.
    Bucket,
    /// Its values are the catalog and the cuts of volumes.
    Volumes,
    /// It keeps data for another table. Clients never see it.
    Hidden {
        /// That table.
        owner: TableId,
        /// For a table of fragments: the seat whose owner is its only replica.
        seat: Option<u8>,
    },
}

/// What follows from a [`TableKind`]. There is no default, so a new kind must answer each question.
#[derive(Debug, Clone, Copy)]
pub struct KindFacts {
    /// The kind in a sentence, such as "a bucket".
    pub noun: &'static str,
    /// The word that lists show in place of the policy.
    pub label: Option<&'static str>,
    /// Whether a companion lists the keys in order. Each new key needs an entry there, and a job tidies it.
    pub has_directory: bool,
    /// The companion with the data that the values name. Only the table's protocol may use such values, so commands for keys, exports
    /// and imports refuse the table. A snapshot holds its writes.
    pub data: Option<Companion>,
    /// Whether the table's own keys are only bookkeeping. A full table or disk still takes them, they have a rate of their own, and a
    /// restore makes them anew.
    pub is_bookkeeping: bool,
}

impl TableKind {
    /// What follows from this kind.
    pub const fn facts(self) -> KindFacts {
        let (noun, label, has_directory, data, is_bookkeeping) = match self {
            Self::Plain => ("a table that is not ordered", None, false, None, false),
            Self::Items => ("a table with a schema", None, false, None, false),
            Self::Ordered => ("an ordered table", Some("ordered"), true, None, false),
            Self::Bucket => ("a bucket", Some("bucket"), true, Some(Companion::Chunks), false),
            Self::Volumes => {
                ("a table of volumes", Some("volumes"), false, Some(Companion::Pieces), true)
            }
            Self::Hidden { .. } => ("a hidden table", None, false, None, false),
        };
        KindFacts { noun, label, has_directory, data, is_bookkeeping }
    }

    /// The table for which a hidden one keeps data.
    pub fn owner(self) -> Option<TableId> {
        if let Self::Hidden { owner, .. } = self { Some(owner) } else { None }
    }

    /// The seat of a table of fragments.
    pub fn seat(self) -> Option<u8> {
        if let Self::Hidden { seat, .. } = self { seat } else { None }
    }
}

impl Table {
    /// What the table is.
    #[inline]
    pub fn kind(&self) -> TableKind {
        match self.owner {
            Some(owner) => TableKind::Hidden { owner, seat: self.seat },
            None if self.bucket.is_some() => TableKind::Bucket,
            None if self.has_volumes => TableKind::Volumes,
            None if self.is_ordered => TableKind::Ordered,
            None if self.schema.is_some() => TableKind::Items,
            None => TableKind::Plain,
        }
    }

    /// What follows from the table's kind.
    #[inline]
    pub fn facts(&self) -> KindFacts {
        self.kind().facts()
    }

    /// What the record says about a bucket; `None` for the other kinds.
    pub fn as_bucket(&self) -> Option<&Bucket> {
        self.bucket.as_deref()
    }

    /// The text of a bucket's setting.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.as_bucket()?.settings.get(name).map(String::as_str)
    }

    /// Why users cannot read or write the table's keys and values, and what to do instead; `None` if they can.
    pub fn refusal_of_keys(&self) -> Option<String> {
        let name = &self.name;
        match self.kind() {
            TableKind::Plain | TableKind::Items | TableKind::Ordered => None,
            TableKind::Bucket => Some(format!(
                "{name} is a bucket, and holds only objects: use `quoit cp` and `quoit rm` with quoit://{name}/"
            )),
            TableKind::Volumes => Some(format!(
                "{name} holds only volumes: use `quoit volume`, and copy them with `qemu-img convert`"
            )),
            TableKind::Hidden { .. } => Some(format!("{name} is a hidden table: use its owner")),
        }
    }
}
