//! `quoit ca members`: creates the certificates of all members of a cluster, in a package's configuration directory.
//!
//! ```text
//! DIR/authority/authority.{pem,key}   only for its owner: anyone with the key can create nodes
//! DIR/n1/node.{pem,key}               and authority.pem, cluster.secret; DIR's group may read them
//! DIR/client/client.toml              and client.{pem,key}, authority.pem; for its owner only; its
//!                                     role is admin
//! ```
//!
//! Existing files are left as they are, so an interrupted run can be continued. If `DIR` has its setgid bit set, as
//! the package creates it, new files belong to the group of `DIR`.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quoit_ring::{Address, ClusterId, NodeId};

use super::file::{cannot_be, read};
use super::{
    AUTHORITY_CERTIFICATE, AUTHORITY_DAYS, AUTHORITY_KEY, Authority, AuthorityError,
    CLIENT_CONFIGURATION, LEAF_DAYS, OWNER_ONLY, Subject, hand_out_secret, note_issued,
};

/// Name of the authority's directory.
const AUTHORITY_DIRECTORY: &str = "authority";
/// Name of the client's directory.
const CLIENT_DIRECTORY: &str = "client";
/// Mode of a node's key: the group of the node's process may read it.
pub(super) const GROUP_READS: u32 = 0o640;

/// The result of [`prepare_members`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedMembers {
    /// The cluster.
    pub cluster: ClusterId,
    /// The directories in which a certificate was created; empty if none was missing.
    pub made: Vec<PathBuf>,
}

/// Why not all certificates could be created. Those that were created are kept and used next time.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    /// The authority or a certificate cannot be created or read.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// There is no authority on this host. `one_host` allows creating one only if all members are on loopback.
    #[error(
        "{} does not exist, and the members are on several hosts, which must share one authority: \
         run this command without --one-host on one of them, and copy {}/nN to the host of nN",
        authority.display(), directory.display()
    )]
    SeveralHosts {
        /// The expected directory of the authority.
        authority: PathBuf,
        /// The directory with all certificates.
        directory: PathBuf,
    },
}

/// Creates what is missing: the authority, the certificates of `members`, and the certificate of one client.
///
/// With `one_host`, an authority is created only if all members are on loopback. Otherwise each host would create an
/// authority, and thereby a cluster, of its own.
///
/// # Errors
/// See [`MembersError`].
pub fn prepare_members(
    directory: &Path,
    members: &[(NodeId, Address)],
    one_host: bool,
    now: SystemTime,
) -> Result<PreparedMembers, MembersError> {
    let authority = open_authority(directory, members, one_host, now)?;
    let mut made = Vec::new();
    for &(node, _) in members {
        let place = directory.join(node.to_string());
        // The setgid bit is inherited from the directory above.
        make_directory(&place, 0o750)?;
        if issue(&authority, &Subject::Node(node), &place, "node", GROUP_READS, now)? {
            made.push(place.clone());
        }
        hand_out_secret(&directory.join(AUTHORITY_DIRECTORY), &place)?;
    }
    // The authority may be on a medium that cannot be written. `quoit ca invite` then relies on the cluster's answer.
    let _ = note_issued(&directory.join(AUTHORITY_DIRECTORY), members.iter().map(|it| it.0));
    let place = directory.join(CLIENT_DIRECTORY);
    make_directory(&place, 0o700)?;
    if issue(&authority, &Subject::admin(), &place, "client", OWNER_ONLY, now)? {
        let addresses: Vec<_> = members.iter().map(|(_, address)| address).collect();
        if !place.join(CLIENT_CONFIGURATION).exists() {
            authority.write_client_configuration(&place, &addresses)?;
        }
        made.push(place);
    }
    Ok(PreparedMembers { cluster: authority.cluster(), made })
}

fn open_authority(
    directory: &Path,
    members: &[(NodeId, Address)],
    one_host: bool,
    now: SystemTime,
) -> Result<Authority, MembersError> {
    let place = directory.join(AUTHORITY_DIRECTORY);
    let there = |name| place.join(name).exists();
    if there(AUTHORITY_CERTIFICATE) || there(AUTHORITY_KEY) {
        return Ok(Authority::open(&place)?);
    }
    if one_host && !members.iter().all(|(_, address)| address.is_loopback()) {
        let directory = directory.to_owned();
        return Err(MembersError::SeveralHosts { authority: place, directory });
    }
    make_directory(&place, 0o700)?;
    Ok(Authority::create(&place, AUTHORITY_DAYS, now)?)
}

/// Creates a certificate and its key if the certificate is missing. Returns whether it was.
fn issue(
    authority: &Authority,
    subject: &Subject,
    place: &Path,
    stem: &str,
    key_mode: u32,
    now: SystemTime,
) -> Result<bool, MembersError> {
    let certificate = place.join(format!("{stem}.pem"));
    let is_missing = matches!(read(&certificate), Err(AuthorityError::NoFile(_)));
    if is_missing {
        // A key without its certificate was left by an interrupted run.
        let _ = fs::remove_file(place.join(format!("{stem}.key")));
        authority.write_certificate(place)?;
        authority.issue(subject, LEAF_DAYS, now)?.write_for(place, stem, key_mode)?;
    }
    Ok(is_missing)
}

fn make_directory(path: &Path, mode: u32) -> Result<(), AuthorityError> {
    match fs::DirBuilder::new().mode(mode).create(path) {
        Err(source) if source.kind() != io::ErrorKind::AlreadyExists => {
            Err(cannot_be("made", path)(source))
        }
        _ => Ok(()),
    }
}
