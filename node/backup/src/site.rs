//! The fingerprint of a data directory. It stays through restarts and renamings, and differs in a copy.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use xxhash_rust::xxh3::xxh3_64;

/// The files with the serial number of a block device or of its partition's disk, relative to the device in sysfs.
const SERIAL_FILES: [&str; 3] = ["wwid", "serial", "device/wwid"];

/// The fingerprint of a directory. `root` is the root of the system's files.
///
/// A copy of the files has another inode and time of creation. An image of the disk has the same, but another serial number, or
/// else another machine. The number of the device is left out, because it can change at each boot.
pub(crate) fn of(directory: &Path, root: &Path) -> u64 {
    let Ok(found) = fs::metadata(directory) else { return 0 };
    let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let device = root.join("sys/dev/block").join(device_name(found.dev()));
    let serials = [device.clone(), device.join("..")]
        .into_iter()
        .flat_map(|folder| SERIAL_FILES.map(|name| folder.join(name)));
    let mut names = serials.chain([root.join("etc/machine-id")]).flat_map(fs::read);
    let disk = names.find(|name| !name.trim_ascii().is_empty()).unwrap_or_default();
    let created_ns = created.unwrap_or_default().as_nanos();
    xxh3_64(&[&found.ino().to_le_bytes()[..], &created_ns.to_le_bytes(), &disk].concat())
}

fn device_name(device: u64) -> String {
    format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_site_unless_it_is_another_one_or_on_another_disk() {
        let top = tempfile::tempdir().expect("a temporary directory");
        let (root, path) = (top.path(), |name: &str| top.path().join(name));
        ["data", "copy", "etc"].iter().for_each(|it| fs::create_dir(path(it)).expect("ours"));
        let first = of(&path("data"), root);
        fs::write(path("data/file"), "").expect("ours");
        fs::rename(path("data"), path("renamed")).expect("ours");
        assert_eq!(of(&path("renamed"), root), first);
        assert_ne!(of(&path("copy"), root), first);

        let device = device_name(fs::metadata(root).expect("ours").dev());
        let device = path("sys/dev/block").join(device);
        fs::create_dir_all(&device).expect("ours");
        let after = |file: &Path, text: &str| {
            fs::write(file, text).expect("ours");
            of(&path("renamed"), root)
        };
        let (machine, serial) = (path("etc/machine-id"), device.join("serial"));
        assert_ne!(after(&machine, "a"), after(&machine, "b"));
        assert_ne!(after(&serial, "1"), after(&serial, "2"));
        assert_eq!(after(&machine, "c"), after(&machine, "d"), "a disk may move to another host");
    }
}
