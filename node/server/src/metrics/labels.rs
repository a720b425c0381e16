//! The values of the labels that are known when the program is built, such as `operation="get"`.

/// What a client asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Operation {
    Get,
    Put,
    Delete,
    Scan,
    /// Creating, altering or dropping a table.
    Table,
    /// Reading the cluster record or the status of a node.
    Status,
    /// A transaction over several keys, also one that only reads.
    Transaction,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestOutcome {
    /// The request was carried out.
    Done,
    /// Certainly not carried out: the request itself is wrong or not allowed.
    Refused,
    /// Certainly not carried out: a queue was full.
    Overloaded,
    /// Too few replicas could be reached. A read failed, or a write was certainly not carried out.
    Unavailable,
    /// A write may have been carried out.
    Unknown,
}

/// An enum whose variants are the values of a label, and the indexes of the array that holds their series.
pub(crate) trait Indexed: Copy + 'static {
    const ALL: &'static [Self];
    /// The label's value.
    fn name(self) -> &'static str;
    /// The position in [`Indexed::ALL`].
    fn index(self) -> usize;
}

macro_rules! indexed {
    ($kind:ident: $($variant:ident = $name:literal),+) => {
        impl Indexed for $kind {
            const ALL: &'static [Self] = &[$(Self::$variant),+];
            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
            fn index(self) -> usize {
                self as usize
            }
        }
    };
}

indexed!(Operation: Get = "get", Put = "put", Delete = "delete", Scan = "scan", Table = "table",
    Status = "status", Transaction = "transaction");
indexed!(RequestOutcome: Done = "done", Refused = "refused", Overloaded = "overloaded",
    Unavailable = "unavailable", Unknown = "unknown");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_the_position_in_the_list_of_all_variants() {
        fn check<K: Indexed + PartialEq + std::fmt::Debug>() {
            for (at, kind) in K::ALL.iter().enumerate() {
                assert_eq!(kind.index(), at, "{kind:?}");
            }
        }
        check::<Operation>();
        check::<RequestOutcome>();
    }
}
