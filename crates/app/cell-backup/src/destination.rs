//! The directory or bucket that holds a repository. Every access has a deadline, and every error names the destination.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use blobstore::Sha256;
use blobstore::blobs::BlobError;
use blobstore::s3::versions::{ObjectVersion, RequestError, VersionedBucket};
use blobstore::s3::{self, Credentials};
use bytes::Bytes;
use config::Bucket;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use world::{Wall, World};

use crate::encryption::HostKey;

/// The deadline of one request, including the retries of the S3 client.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(120);

/// The address of a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory, which may be a network mount.
    Directory(PathBuf),
    /// A bucket, or a folder in one.
    Bucket(Bucket),
}

impl Location {
    /// The destination that an argument names: a URL, an existing directory, or a path that ends with `/`. `None` for a file.
    ///
    /// # Errors
    /// For a URL that is not a bucket's address.
    pub fn of(argument: &Path) -> anyhow::Result<Option<Location>> {
        let text = argument.to_string_lossy();
        if text.contains("://") {
            // The text is not repeated, because it may contain credentials.
            let bucket = Bucket::parse(&text).context(
                "the URL is not the address of a bucket: use s3://BUCKET/FOLDER or https://HOST/BUCKET/FOLDER, with the \
                 credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )?;
            return Ok(Some(Location::Bucket(bucket)));
        }
        Ok((text.ends_with('/') || argument.is_dir()).then(|| Location::Directory(argument.components().collect())))
    }

    /// Creates a missing directory, but not its parent, which may be an absent mount. Only the owner may enter it and `folders`.
    pub(crate) fn prepare(&self, folders: &[&str]) -> anyhow::Result<()> {
        let Location::Directory(root) = self else { return Ok(()) };
        for dir in [root.clone()].into_iter().chain(folders.iter().map(|folder| root.join(folder))) {
            create_private_dir(&dir).with_context(|| {
                format!("cannot create the directory {}; is its file system mounted and writable?", dir.display())
            })?;
        }
        Ok(())
    }
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => fs::File::open(dir.join(".."))?.sync_all(),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(dir) => write!(f, "{}", dir.display()),
            Location::Bucket(bucket) => write!(f, "{bucket}"),
        }
    }
}

/// The secrets and options for opening a destination.
#[derive(Clone, Default)]
pub struct Access {
    /// Those of a bucket; `None`: they are in the environment.
    pub credentials: Option<Credentials>,
    /// The key of an encrypted repository.
    pub key: Option<HostKey>,
    /// Reads a versioned bucket as it was at this time, by its own clock. Deletions are ignored.
    pub as_of: Option<Wall>,
}

/// A file in a destination.
pub(crate) struct ListedFile {
    /// Its name, without folders.
    pub(crate) name: String,
    pub(crate) size_bytes: u64,
    /// Seconds since 1970, by the destination's clock.
    pub(crate) modified: i64,
}

/// An open destination. A write is atomic, and durable when it returns.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) world: World,
    pub(crate) location: Location,
    pub(crate) files: Arc<dyn ObjectStore>,
    /// `None` for a directory, and for the current files of an unencrypted repository.
    pub(crate) bucket: Option<Arc<VersionedBucket>>,
    /// The version of each file that is read; `None`: the current ones.
    pub(crate) past: Option<Arc<BTreeMap<String, ObjectVersion>>>,
}

impl Destination {
    pub(crate) async fn open(world: &World, location: &Location, access: &Access) -> anyhow::Result<Destination> {
        let mut versioned = None;
        let files: Arc<dyn ObjectStore> = match location {
            Location::Directory(dir) => {
                fs::read_dir(dir).with_context(|| format!("cannot read the directory {location}"))?;
                Arc::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true))
            }
            Location::Bucket(bucket) => {
                let unusable = |reason| anyhow!("the bucket {bucket} cannot be used: {reason}");
                let credentials =
                    access.credentials.clone().map_or_else(Credentials::from_environment, Ok).map_err(unusable)?;
                if access.key.is_some() || access.as_of.is_some() {
                    versioned = Some(Arc::new(VersionedBucket::open(world, bucket, &credentials)?));
                }
                s3::connect(world, &bucket.to_string(), &credentials).map_err(unusable)?
            }
        };
        let mut destination =
            Destination { world: world.clone(), location: location.clone(), files, bucket: versioned, past: None };
        if let Some(as_of) = access.as_of {
            destination.past = Some(Arc::new(destination.list_past(as_of).await?));
        }
        Ok(destination)
    }

    /// The newest version of each file that was written by `as_of`.
    async fn list_past(&self, as_of: Wall) -> anyhow::Result<BTreeMap<String, ObjectVersion>> {
        let Some(bucket) = &self.bucket else {
            bail!("{} is a directory, which has no earlier versions", self.location)
        };
        let versions = bucket.list_versions().await.map_err(|error| self.explain("list the versions in", &error))?;
        let limit = i64::try_from(as_of.as_secs()).unwrap_or(i64::MAX);
        // The newest is listed first, and so is inserted last.
        Ok(versions.into_iter().rev().filter(|it| it.modified <= limit).map(|it| (it.path.clone(), it)).collect())
    }

    fn explain(&self, verb: &str, error: &RequestError) -> anyhow::Error {
        anyhow!("cannot {verb} {}: {error}. Check the destination, and the access to it", self.location)
    }

    pub(crate) async fn has_object_lock(&self) -> anyhow::Result<bool> {
        let Some(bucket) = &self.bucket else { return Ok(false) };
        bucket.has_object_lock().await.map_err(|error| self.explain("read the Object Lock settings of", &error))
    }

    /// Like [`Destination::put`], with a checksum, which a bucket with Object Lock requires. The time is in seconds since 1970.
    pub(crate) async fn put_locked(&self, path: String, content: Bytes, until: Option<i64>) -> anyhow::Result<()> {
        let Some(bucket) = &self.bucket else { return self.put(path, content).await };
        bucket.put(&path, content, until).await.map_err(|error| self.explain("write to", &error))
    }

    pub(crate) async fn extend_lock(&self, path: String, until: i64) -> anyhow::Result<()> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        bucket.extend_lock(&path, until).await.map_err(|error| self.explain("extend a lock in", &error))
    }

    async fn request<T>(&self, verb: &str, request: BoxFuture<'_, object_store::Result<T>>) -> anyhow::Result<T> {
        let location = &self.location;
        let Ok(result) = self.world.timeout(REQUEST_WAIT_MAX, request).await else {
            let seconds = REQUEST_WAIT_MAX.as_secs();
            return Err(anyhow!("{location} did not respond within {seconds} s: check its server, and run this again"));
        };
        result.map_err(|error| {
            let (reason, cause) = (without_response_body(&error.to_string()), BlobError::from(error));
            match matches!(cause, BlobError::Full) {
                true => anyhow!(
                    "{location} is full. Earlier snapshots are intact: add space, or delete some with `mainstay backup prune \
                     {location} --keep N`"
                ),
                false => anyhow!("cannot {verb} {location}: {reason}. Check the destination, and the access to it"),
            }
        })
    }

    /// The content of a file; `None` if it does not exist.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Option<Bytes>> {
        let version = match self.past.as_ref().map(|past| past.get(path)) {
            Some(None) => return Ok(None),
            found => found.flatten().map(|it| it.version.clone()),
        };
        let path = ObjectPath::from(path);
        let request = async {
            match self.files.get_opts(&path, GetOptions { version, ..GetOptions::default() }).await {
                Ok(found) => found.bytes().await.map(Some),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        self.request("read", Box::pin(request)).await
    }

    pub(crate) async fn put(&self, path: String, content: Bytes) -> anyhow::Result<()> {
        let path = ObjectPath::from(path);
        self.request("write to", Box::pin(self.files.put(&path, content.into()))).await.map(drop)
    }

    /// Deletes a file, unless it is absent.
    pub(crate) async fn delete(&self, path: String) -> anyhow::Result<()> {
        let path = ObjectPath::from(path);
        let request = async {
            match self.files.delete(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result,
            }
        };
        self.request("delete from", Box::pin(request)).await
    }

    /// The files below `folder`.
    pub(crate) async fn list(&self, folder: &str) -> anyhow::Result<Vec<ListedFile>> {
        if let Some(past) = &self.past {
            let describe = |it: &ObjectVersion| {
                let name = it.path.strip_prefix(folder)?.strip_prefix('/')?.rsplit('/').next()?.to_owned();
                Some(ListedFile { name, size_bytes: it.size_bytes, modified: it.modified })
            };
            return Ok(past.values().filter_map(describe).collect());
        }
        let (mut listing, mut files) = (self.files.list(Some(&ObjectPath::from(folder))), Vec::new());
        while let Some(file) = self.request("list", Box::pin(listing.try_next())).await? {
            let name = file.location.filename().unwrap_or_default().to_owned();
            files.push(ListedFile { name, size_bytes: file.size, modified: file.last_modified.timestamp() });
        }
        Ok(files)
    }

    /// Deletes the temporary files `NAME#N` of killed writers below `folder`, which `list` omits. No writer may be running.
    pub(crate) fn delete_partial_files(&self, folder: &str) -> anyhow::Result<()> {
        let Location::Directory(root) = &self.location else { return Ok(()) };
        let dir = root.join(folder);
        delete_partial_files(&dir).with_context(|| format!("cannot delete the partial files in {}", dir.display()))
    }
}

/// Reduces an error document of S3 to its code and message. The rest may repeat the request, with its session token.
pub(crate) fn without_response_body(error: &str) -> String {
    let element = |name: &str| Some(error.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let summary = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code} ({})", message.trim_end_matches('.')),
        (Some(code), None) => code.to_owned(),
        (None, Some(_) | None) => error.split('<').next().unwrap_or_default().trim_end_matches([':', ' ']).to_owned(),
    };
    summary.replace(char::is_control, " ")
}

fn delete_partial_files(dir: &Path) -> io::Result<()> {
    let is_partial = |(name, number): (&str, &str)| {
        number.parse::<u32>().is_ok() && (name.parse::<Sha256>().is_ok() || name.ends_with(".json"))
    };
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() {
            delete_partial_files(&entry.path())?;
        } else if name.to_string_lossy().rsplit_once('#').is_some_and(is_partial) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
