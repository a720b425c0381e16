//! The backup key, and what is derived from it with HKDF-SHA256 (RFC 5869). Backups outlive programs, so no derivation may
//! change.

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use quoit_ring::ClusterRecord;
use quoit_ring::access::Hex;

/// Length of a key, in bytes.
pub(crate) const KEY_BYTES: usize = 32;
/// What stands for the key's id in the name of a series that is not encrypted.
pub(crate) const PLAIN: &str = "plain";
/// Lengths of the two halves of a series' name, in bytes.
const ID_BYTES: usize = 4;
const CLUSTER_BYTES: usize = 8;

/// How objects are protected. It has no `Debug`, so that no log gets the key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Protection {
    /// By checksums only.
    Plain,
    /// By encryption with this backup key.
    Key([u8; KEY_BYTES]),
}

impl Protection {
    /// A number that tells keys apart, and does not reveal them; 0 without a key.
    pub(crate) fn id(&self) -> u32 {
        let Self::Key(key) = self else { return 0 };
        let [a, b, c, d, ..] = derive(&[], key, &[b"quoit backup key id"]);
        u32::from_be_bytes([a, b, c, d])
    }

    /// The first half of the names of this key's series. It tells a wrong key from a damaged object.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::Plain => PLAIN.to_owned(),
            Self::Key(_) => format!("{:08x}", self.id()),
        }
    }

    /// The name of the series of a cluster's backups under this key.
    ///
    /// Clusters that are made from the same certificates or secret have the same id, but each draws its own ring key. So a
    /// new cluster never reuses or deletes the files of an earlier one. A clone has the ring key of its original, but another branch.
    pub(crate) fn series_of(&self, record: &ClusterRecord) -> String {
        let ring_key = [record.ring_key.0.to_be_bytes(), record.ring_key.1.to_be_bytes()].concat();
        let key: &[u8] = if let Self::Key(key) = self { key } else { &[] };
        let branch = record.backup_lineage().branch.to_be_bytes();
        let branch = if branch == [0; 8] { &[][..] } else { &branch[..] };
        let hash = derive(key, &ring_key, &[b"quoit backup series", branch]);
        format!("{}-{}", self.label(), Hex(&hash[..CLUSTER_BYTES]))
    }

    /// The cipher for one object. Its path is part of the key, so an object cannot stand in for another.
    pub(crate) fn cipher(&self, salt: &[u8], path: &str) -> Option<LessSafeKey> {
        let Self::Key(key) = self else { return None };
        let key = derive(salt, key, &[b"quoit backup object", path.as_bytes()]);
        Some(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits")))
    }
}

/// The [`Protection::label`] in the name of a series; `None` if the text is no such name.
pub(crate) fn label_in(series: &str) -> Option<&str> {
    let is_hex = |text: &str, bytes: usize| {
        text.len() == 2 * bytes && text.bytes().all(|it| it.is_ascii_hexdigit())
    };
    let (label, cluster) = series.split_once('-')?;
    ((label == PLAIN || is_hex(label, ID_BYTES)) && is_hex(cluster, CLUSTER_BYTES)).then_some(label)
}

fn derive(salt: &[u8], secret: &[u8], context: &[&[u8]]) -> [u8; 32] {
    let key = Salt::new(HKDF_SHA256, salt).extract(secret);
    let mut output = [0; 32];
    let filled = key.expand(context, HKDF_SHA256).and_then(|derived| derived.fill(&mut output));
    filled.expect("SHA-256 gives 32 bytes");
    output
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_ring::RingKey;

    use super::*;

    #[test]
    fn each_cluster_and_each_key_has_a_series_of_its_own() {
        let cluster = |number| ClusterRecord { ring_key: RingKey(1, number), ..sample::record() };
        let keys = [Protection::Plain, Protection::Key([1; 32]), Protection::Key([2; 32])];
        let mut names = std::collections::BTreeSet::new();
        for (key, number) in keys.iter().flat_map(|key| [(key, 1), (key, 2)]) {
            let name = key.series_of(&cluster(number));
            assert_eq!(label_in(&name), Some(&*key.label()));
            assert!(names.insert(name));
        }
        assert_eq!(keys[1].series_of(&cluster(1)), "91313457-d577fcebf390eacd");
    }
}
