//! The ids of all nodes that have got a certificate from an authority, one per line.
//!
//! `quoit ca invite` never uses an id twice: otherwise an old vote or a held write of the first node could be taken for
//! one of the second. The file is only added to, under a lock.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quoit_ring::layout::Staged;
use quoit_ring::{ClusterRecord, NodeId};

use super::AuthorityError;
use super::file::{cannot_be, unusable};

/// File name of the list, in the authority's directory.
pub const ISSUED: &str = "issued";
/// Maximum length of the list, in bytes.
const BYTES_MAX: u64 = 16 << 20;

/// The list, locked for this process.
#[derive(Debug)]
pub struct IssuedIds {
    path: PathBuf,
    file: File,
    ids: BTreeSet<NodeId>,
}

impl IssuedIds {
    /// Reads the list in the authority's `directory`, and creates it if it is missing. Waits while another process has
    /// the list.
    ///
    /// # Errors
    /// [`AuthorityError::File`], [`AuthorityError::Unusable`].
    pub fn open(directory: &Path) -> Result<Self, AuthorityError> {
        let path = directory.join(ISSUED);
        let failed =
            |source: io::Error| AuthorityError::File { action: "read", path: path.clone(), source };
        let mut options = OpenOptions::new();
        let file = options.read(true).append(true).create(true).mode(0o644).open(&path);
        let file = file.map_err(failed)?;
        file.lock().map_err(failed)?;
        if file.metadata().map_err(failed)?.len() > BYTES_MAX {
            let message = format!("it has more than {BYTES_MAX} bytes");
            return Err(AuthorityError::Unusable { path, message });
        }
        let mut text = String::new();
        (&file).read_to_string(&mut text).map_err(failed)?;
        // A line without its end was left by an interrupted write, whose certificate was never issued.
        let whole = text.rfind('\n').map_or("", |end| &text[..=end]);
        if whole.len() < text.len() {
            file.set_len(whole.len() as u64).map_err(failed)?;
        }
        let ids: Result<_, _> = whole.lines().map(str::parse::<NodeId>).collect();
        let ids = ids.map_err(|error| unusable(&path)(error.to_string()))?;
        Ok(Self { path, file, ids })
    }

    /// Whether a node has got a certificate.
    pub fn contains(&self, node: NodeId) -> bool {
        self.ids.contains(&node)
    }

    /// The id after the greatest of this list and of `others`.
    pub fn next_id(&self, others: impl Iterator<Item = NodeId>) -> NodeId {
        let greatest = self.ids.iter().copied().chain(others).max();
        NodeId(greatest.map_or(0, |node| node.0).saturating_add(1))
    }

    /// Adds a node, unless the list has it. The line is durable when this returns.
    ///
    /// # Errors
    /// [`AuthorityError::File`].
    pub fn add(&mut self, node: NodeId) -> Result<(), AuthorityError> {
        if !self.ids.insert(node) {
            return Ok(());
        }
        let written = self.file.write_all(format!("{node}\n").as_bytes());
        written.and_then(|()| self.file.sync_all()).map_err(cannot_be("written", &self.path))
    }
}

/// The ids of present and former members, and of nodes that wait to join.
pub fn used_ids(record: &ClusterRecord) -> impl Iterator<Item = NodeId> {
    let layout = record.layout.iter();
    let others = layout.flat_map(|layout| {
        layout.former.iter().copied().chain(layout.staged.iter().map(Staged::node))
    });
    record.members.iter().map(|member| member.id).chain(others)
}

/// Adds nodes to the list of the authority in `directory`.
///
/// # Errors
/// See [`IssuedIds::open`] and [`IssuedIds::add`].
pub fn note_issued(
    directory: &Path,
    nodes: impl IntoIterator<Item = NodeId>,
) -> Result<(), AuthorityError> {
    let mut issued = IssuedIds::open(directory)?;
    nodes.into_iter().try_for_each(|node| issued.add(node))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_next_id_is_greater_than_all_that_were_ever_used() {
        let directory = tempfile::tempdir().unwrap();
        note_issued(directory.path(), [NodeId(2), NodeId(1), NodeId(2)]).unwrap();
        assert_eq!(fs::read_to_string(directory.path().join(ISSUED)).unwrap(), "n2\nn1\n");
        let issued = IssuedIds::open(directory.path()).unwrap();
        assert!(issued.contains(NodeId(1)) && !issued.contains(NodeId(3)));
        assert_eq!(issued.next_id(std::iter::empty()), NodeId(3));
        assert_eq!(issued.next_id([NodeId(7), NodeId(4)].into_iter()), NodeId(8));
    }

    #[test]
    fn an_interrupted_line_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(ISSUED);
        fs::write(&path, "n1\nn").unwrap();
        note_issued(directory.path(), [NodeId(4)]).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "n1\nn4\n");
    }

    #[test]
    fn a_file_with_other_lines_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(ISSUED), "n1\nshop\n").unwrap();
        let error = IssuedIds::open(directory.path()).unwrap_err().to_string();
        assert!(error.contains("\"shop\" is not a node id"), "{error}");
    }
}
