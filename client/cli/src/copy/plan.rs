//! Finds what `quoit cp` copies, and the name that each file or object gets.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use quoit_admin::safe_text;
use quoit_client::Client;
use quoit_client::objects::{Bucket, ListingRange};

use crate::buckets::{SCHEME, Url};
use crate::failure::CommandError;

/// What the command line names.
pub(super) enum Place {
    Bucket(Box<Bucket>, Url),
    Path(PathBuf),
    /// Standard input or output.
    Standard,
}

/// The source or the target of one transfer.
pub(super) enum End<'a> {
    Object(&'a Bucket, String),
    /// A file that the user has named, or that was found on the disk.
    File(PathBuf),
    /// A folder, and the part of a key that names a file in it. That part is not checked yet.
    InFolder(&'a Path, String),
    Standard,
}

pub(super) struct Job<'a> {
    pub(super) source: End<'a>,
    pub(super) target: End<'a>,
    /// `None` for a stream.
    pub(super) size: Option<u64>,
}

/// The transfers of a command, which take about 200 bytes each.
#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) jobs: Vec<Job<'a>>,
    /// For each entry of a folder that cannot be copied: the reason.
    pub(super) left_out: Vec<CommandError>,
}

impl Place {
    pub(super) async fn open(client: &Client, argument: &OsStr) -> Result<Self, CommandError> {
        let text = argument.to_string_lossy();
        match text.parse::<Url>() {
            Ok(_) if argument.to_str().is_none() => {
                Err(CommandError::BadInput("the key of an object must be text in UTF-8".to_owned()))
            }
            Ok(url) => Ok(Self::Bucket(Box::new(client.bucket(&url.bucket).await?), url)),
            Err(_) if text == "-" => Ok(Self::Standard),
            // Otherwise `s3://photos` would become a folder `s3:`.
            Err(advice)
                if text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/')) =>
            {
                Err(CommandError::BadInput(format!(
                    "{} is no file and no object of Quoit: {advice}",
                    safe_text(&text)
                )))
            }
            Err(_) => Ok(Self::Path(argument.into())),
        }
    }

    /// The end with a name in this folder.
    fn below(&self, name: &str) -> End<'_> {
        match self {
            Self::Bucket(bucket, url) => End::Object(bucket, url.folder() + name),
            Self::Path(folder) => End::InFolder(folder, name.to_owned()),
            Self::Standard => End::Standard,
        }
    }

    fn itself(&self) -> End<'_> {
        match self {
            Self::Bucket(bucket, url) => End::Object(bucket, url.key.clone()),
            Self::Path(path) => End::File(path.clone()),
            Self::Standard => End::Standard,
        }
    }

    fn is_folder(&self) -> bool {
        match self {
            Self::Bucket(_, url) => url.folder() == url.key,
            Self::Path(path) => {
                path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/")
            }
            Self::Standard => false,
        }
    }
}

pub(super) async fn plan<'a>(
    source: &'a Place,
    target: &'a Place,
    is_recursive: bool,
) -> Result<Plan<'a>, CommandError> {
    let refuse = |text: &str| Err(CommandError::BadInput(text.to_owned()));
    let (name, size) = match (source, target) {
        (Place::Path(_) | Place::Standard, Place::Path(_) | Place::Standard) => {
            return refuse(&format!(
                "the source or the target must be in a bucket: write {SCHEME}BUCKET/KEY"
            ));
        }
        (Place::Standard, _) | (_, Place::Standard) if is_recursive => {
            return refuse("--recursive needs two folders, and - is none");
        }
        (Place::Bucket(bucket, url), _) if is_recursive => {
            return Ok(Plan { jobs: objects_in(bucket, url, target).await?, ..Plan::default() });
        }
        (Place::Path(folder), _) if is_recursive && folder.is_dir() => {
            return files_in(folder, target);
        }
        _ if source.is_folder() => {
            return refuse(&format!(
                "{} is a folder: add --recursive to copy all that is in it",
                source.itself()
            ));
        }
        (Place::Standard, _) => (None, None),
        (Place::Path(path), _) => {
            let found = fs::metadata(path).map_err(|error| unreadable(path, &error))?;
            (path.file_name().and_then(OsStr::to_str), found.is_file().then_some(found.len()))
        }
        (Place::Bucket(bucket, url), _) => {
            let absent = || {
                CommandError::NotFound(format!("{url} is no object; --recursive copies a folder"))
            };
            (
                url.key.rsplit('/').next(),
                Some(bucket.head(&url.key).await?.ok_or_else(absent)?.info.size),
            )
        }
    };
    let target = match (target.is_folder(), name) {
        (false, _) => target.itself(),
        (true, Some(name)) => target.below(name),
        (true, None) => {
            return refuse(
                "the source has no name that could be a key: write the whole key of the target",
            );
        }
    };
    Ok(Plan { jobs: vec![Job { source: source.itself(), target, size }], ..Plan::default() })
}

async fn objects_in<'a>(
    bucket: &'a Bucket,
    url: &Url,
    target: &'a Place,
) -> Result<Vec<Job<'a>>, CommandError> {
    let (mut range, mut jobs) = (ListingRange::of(url.folder()), Vec::new());
    loop {
        let listing = bucket.list(&range).await?;
        for object in listing.objects {
            let target = target.below(&object.key[range.prefix.len()..]);
            // The object that stands for the folder itself would get no key at the top of a bucket.
            if !matches!(&target, End::Object(_, key) if key.is_empty()) {
                jobs.push(Job {
                    target,
                    size: Some(object.info.size),
                    source: End::Object(bucket, object.key),
                });
            }
        }
        match listing.next {
            Some(next) => range.after = next,
            None if jobs.is_empty() => {
                return Err(CommandError::NotFound(format!("the folder {url} has no objects")));
            }
            None => return Ok(jobs),
        }
    }
}

/// Follows links, except those that lead back to a folder on the way to them.
fn files_in<'a>(root: &Path, target: &'a Place) -> Result<Plan<'a>, CommandError> {
    let real_path = |path: &Path| fs::canonicalize(path).map_err(|error| unreadable(path, &error));
    let mut plan = Plan::default();
    // Each folder has the beginning of its keys, and the real paths of the folders on the way to it.
    let mut folders = vec![(root.to_owned(), String::new(), vec![real_path(root)?])];
    while let Some((folder, prefix, way)) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|error| unreadable(&folder, &error))? {
            let entry = entry.map_err(|error| unreadable(&folder, &error))?;
            let path = entry.path();
            let no_text = |_| {
                CommandError::BadInput(format!(
                    "nothing was copied: the name of {} is no text in UTF-8, so rename it",
                    shown(&path)
                ))
            };
            let name = prefix.clone() + &entry.file_name().into_string().map_err(no_text)?;
            let reason = match fs::metadata(&path) {
                Ok(found) if found.is_file() => {
                    let (source, target) = (End::File(path), target.below(&name));
                    plan.jobs.push(Job { source, target, size: Some(found.len()) });
                    continue;
                }
                Ok(found) if found.is_dir() => {
                    let real = real_path(&path)?;
                    if !way.iter().any(|earlier| earlier.starts_with(&real)) {
                        folders.push((path, name + "/", [&way[..], &[real]].concat()));
                        continue;
                    }
                    "is a link to a folder that contains it"
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(unreadable(&path, &error));
                }
                Ok(_) | Err(_) => "is no file, no folder, and no link to one",
            };
            plan.left_out.push(CommandError::BadInput(format!("{} {reason}", shown(&path))));
        }
    }
    Ok(plan)
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> CommandError {
    CommandError::BadInput(format!("{} cannot be read: {error}", shown(path)))
}

fn shown(path: &Path) -> String {
    safe_text(&path.to_string_lossy()).into_owned()
}

/// Safe to show on a terminal.
impl fmt::Display for End<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(bucket, key) => {
                Url { bucket: bucket.name().to_owned(), key: key.clone() }.fmt(f)
            }
            Self::File(path) => f.write_str(&shown(path)),
            Self::InFolder(folder, name) => write!(f, "{}/{}", shown(folder), safe_text(name)),
            Self::Standard => f.write_str("standard input"),
        }
    }
}
