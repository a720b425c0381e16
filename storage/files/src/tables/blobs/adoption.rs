//! A flush keeps segments of the log as blob files, by hard links, if they consist of large values of one family. Their other bytes count
//! as dead values. Wherever that does not work, as with a log on another file system, the flush copies the values.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quoit_storage::engine::ValueFile;
use quoit_storage::file_list::{FamilyId, FileList, ListedBlob, Pointer};

use super::packing::{pack, seems_compressible};
use super::{BlobFile, BlobWriter};
use crate::tables::memtable::Entry;

/// The pointers to values in adopted files, by their keys.
pub(in crate::tables) type Adopted<'a> = BTreeMap<&'a [u8], Pointer>;

impl BlobWriter<'_> {
    /// Adopts those of the offered files that have enough values of these entries.
    pub(in crate::tables) fn adopt<'a>(
        &mut self,
        offered: &[ValueFile],
        entries: &[&'a Entry],
        list: &FileList,
    ) -> Adopted<'a> {
        let mut adopted = Adopted::new();
        if offered.is_empty() || self.is_list_full {
            return adopted;
        }
        // The log and the memtable have got the same bytes, so the place in memory names a value.
        let place = |value: &[u8]| (value.as_ptr(), value.len());
        let values = entries.iter().filter_map(|entry| Some((entry.key(), entry.value()?)));
        let large = values.filter(|(key, value)| self.is_large(key, value));
        let mut keys: BTreeMap<_, _> = large.map(|(key, value)| (place(value), key)).collect();
        for file in offered {
            let mut families = BTreeMap::<FamilyId, Vec<_>>::new();
            for (offset, value) in &file.values {
                if let Some(key) = keys.remove(&place(value))
                    && !(self.compresses && seems_compressible(value))
                {
                    families.entry(list.family_of(key)).or_default().push((key, *offset, value));
                }
            }
            let dense = families.into_values().find(|values| {
                let bytes = values.iter().map(|(.., value)| value.len() as u64).sum();
                bytes >= self.tables.options.blob_bytes_min
                    && ValueFile::is_dense(bytes, file.bytes)
            });
            // The reserve of a disk has room to evacuate a file of the usual size only.
            if let Some(values) = dense.filter(|_| file.bytes <= self.tables.options.file_bytes)
                && let Ok(number) = self.link(file)
            {
                adopted.extend(values.into_iter().map(|(key, offset, value)| {
                    (key, Pointer { number, offset, ..pack(key, value, false).1 })
                }));
            }
        }
        adopted
    }

    /// Gives a file the name of a blob file, and the length of its content. Returns its number.
    fn link(&mut self, file: &ValueFile) -> io::Result<u64> {
        let number = self.tables.next_number.fetch_add(1, Ordering::Relaxed);
        let listed = ListedBlob { checksum: file.checksum, bytes: file.bytes };
        let blob = BlobFile::new(self.tables.paths.table(number), listed);
        fs::hard_link(&file.path, &blob.path)?;
        blob.set_deleted(true);
        let opened = File::options().write(true).open(&blob.path)?;
        opened.set_len(file.bytes)?;
        self.tables.operations.sync_file(&blob.path, &opened)?;
        self.finished.insert(number, Arc::new(blob));
        Ok(number)
    }
}
