//! The location of backups: a local directory, or a folder in an object store.

use crate::{
    azure,
    credentials::Provider,
    environment::check_url,
    error::store_error,
    google,
    recorded_upload::Bucket,
    s3::{self, S3Options},
};
use anyhow::{anyhow, bail};
use object_store::{ObjectStore, list::PaginatedListStore, local::LocalFileSystem, path::Path};
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, sync::Arc};

/// The accepted forms of a location, for error messages.
const FORMS: &str = "a directory, file:///DIRECTORY, s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER";

/// An open store.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) objects: Arc<dyn ObjectStore>,
    /// The same store as `objects`, with access to upload IDs. Set only for providers that keep
    /// unfinished uploads forever; Azure deletes them after a week.
    pub(crate) bucket: Option<Arc<dyn Bucket>>,
    /// The same store, for listings by any prefix. `None` for a directory.
    pub(crate) pages: Option<Arc<dyn PaginatedListStore>>,
}

impl Store {
    fn directory(objects: LocalFileSystem) -> Self {
        Self {
            objects: Arc::new(objects),
            bucket: None,
            pages: None,
        }
    }

    fn container(objects: impl ObjectStore + PaginatedListStore) -> Self {
        let objects = Arc::new(objects);
        Self {
            objects: objects.clone(),
            bucket: None,
            pages: Some(objects),
        }
    }

    fn bucket(bucket: impl Bucket + PaginatedListStore) -> Self {
        let bucket = Arc::new(bucket);
        Self {
            objects: bucket.clone(),
            bucket: Some(bucket.clone()),
            pages: Some(bucket),
        }
    }
}

/// A parsed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A local directory.
    Directory(String),
    /// A folder in an object store.
    Bucket {
        /// The provider.
        provider: Provider,
        /// The bucket or container.
        bucket: String,
        /// The folder; empty for the whole bucket.
        folder: String,
        /// Settings for S3.
        options: S3Options,
    },
}

impl Location {
    /// False for a directory that no backup has created yet.
    #[must_use]
    pub fn may_exist(&self) -> bool {
        match self {
            Self::Directory(path) => std::fs::exists(path).unwrap_or(true),
            Self::Bucket { .. } => true,
        }
    }

    /// Parses a URL, without the white space around it. Errors don't quote the URL, because it may
    /// contain a password by mistake.
    pub fn parse(url: &str) -> anyhow::Result<Self> {
        let url = url.trim();
        if url.contains(char::is_control) {
            bail!("the URL contains a line end or another control character: use {FORMS}");
        }
        let Some((scheme, rest)) = url.split_once("://") else {
            return match url {
                "" => Err(anyhow!("the URL is empty: use {FORMS}")),
                _ if is_mistyped(url) => {
                    Err(anyhow!("the URL lacks `://` after its scheme: use {FORMS}"))
                }
                directory => Ok(Self::Directory(directory.to_owned())),
            };
        };
        let provider = match scheme {
            "file" if rest.starts_with('/') => return Ok(Self::Directory(rest.to_owned())),
            "s3" => Provider::S3,
            "gs" => Provider::Google,
            "az" => Provider::Azure,
            _ => bail!("unknown kind of URL: use {FORMS}"),
        };
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() || rest.contains(['@', '?', '#']) {
            bail!(
                "the URL must consist of a bucket and a folder: use {FORMS}. Credentials belong in environment \
                 variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            );
        }
        Ok(Self::Bucket {
            provider,
            bucket: bucket.to_owned(),
            folder: folder.trim_matches('/').to_owned(),
            options: S3Options::default(),
        })
    }

    /// Splits off the last path segment, and returns the parent location and that segment.
    pub fn split_last(&self) -> Option<(Self, String)> {
        let mut parent = self.clone();
        let path = match &mut parent {
            Self::Directory(path) => path,
            Self::Bucket { folder, .. } => folder,
        };
        let trimmed = path.trim_end_matches('/').to_owned();
        let (above, last) = trimmed.rsplit_once('/').unwrap_or(("", &trimmed));
        let last = last.to_owned();
        above.clone_into(path);
        if let Self::Directory(path) = &mut parent
            && path.is_empty()
        {
            path.push(if trimmed.starts_with('/') { '/' } else { '.' });
        }
        (!last.is_empty()).then_some((parent, last))
    }

    /// A second folder that may hold backups. Characters such as `~` and `ü` are escaped in
    /// its name.
    pub(crate) fn escaped_folder(&self) -> Path {
        match self {
            Self::Directory(_) => Path::default(),
            Self::Bucket { folder, .. } => Path::from(folder.as_str()),
        }
    }

    /// Opens the store, and returns it with the path of the backup folder. If `create` is set, a
    /// missing directory is created. Credentials and endpoints come from each provider's
    /// environment variables.
    pub(crate) fn open(&self, create: bool) -> anyhow::Result<(Store, Path)> {
        match self {
            Self::Directory(directory) => {
                if create {
                    let made = DirBuilder::new()
                        .recursive(true)
                        .mode(0o700)
                        .create(directory);
                    made.map_err(|error| anyhow!("{directory}: {error}"))?;
                }
                if !std::path::Path::new(directory).is_dir() {
                    bail!("{directory}: there is no such directory");
                }
                let store = LocalFileSystem::new_with_prefix(directory).map_err(store_error)?;
                Ok((Store::directory(store.with_fsync(true)), Path::default()))
            }
            Self::Bucket {
                provider,
                bucket,
                folder,
                options,
            } => {
                check_url("the name of the bucket", &format!("https://host/{bucket}"))?;
                let store = match provider {
                    Provider::S3 => Store::bucket(s3::open(bucket, options)?),
                    Provider::Google => Store::bucket(google::open(bucket)?),
                    Provider::Azure => Store::container(azure::open(bucket)?),
                };
                // Only names that no path can have, such as `..`, are escaped.
                let path = Path::parse(folder).unwrap_or_else(|_| Path::from(folder.as_str()));
                Ok((store, path))
            }
        }
    }
}

/// Whether a text without `://` was meant as a URL, such as `s3:/bucket`. Taken as a directory, it
/// would put the backups on the member's own disk.
fn is_mistyped(text: &str) -> bool {
    let mut starts = [":", "//"].into_iter().filter_map(|it| text.split_once(it));
    starts.any(|(scheme, _)| ["file", "s3", "gs", "az"].contains(&&*scheme.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed() {
        let bucket = |provider, bucket: &str, folder: &str| Location::Bucket {
            provider,
            bucket: bucket.into(),
            folder: folder.into(),
            options: S3Options::default(),
        };
        for (url, expected) in [
            ("/backups", Location::Directory("/backups".into())),
            ("backups/etcd", Location::Directory("backups/etcd".into())),
            ("file:///backups", Location::Directory("/backups".into())),
            ("s3://b", bucket(Provider::S3, "b", "")),
            ("s3://b/a/c/", bucket(Provider::S3, "b", "a/c")),
            ("s3://b/a\r\n", bucket(Provider::S3, "b", "a")),
            ("gs://b/a", bucket(Provider::Google, "b", "a")),
            ("az://b/a", bucket(Provider::Azure, "b", "a")),
        ] {
            assert_eq!(Location::parse(url).unwrap(), expected, "{url}");
        }
        for wrong in [
            "",
            "file://host/backups",
            "s3:///folder",
            "s3://b/a\n/c",
            "s3:/b/a",
            "S3:b",
            "gs//b/a",
            "file:/backups",
            "s3://key:passw0rd@b/a",
            "s3://b/a?secret=passw0rd",
            "ftp://b/a",
        ] {
            let refused = Location::parse(wrong).unwrap_err().to_string();
            assert!(refused.contains("use a directory"), "{refused}");
            assert!(!refused.contains("passw0rd"), "{refused}");
        }
    }

    #[test]
    fn the_last_part_is_split_off() {
        let split = |url: &str| Location::parse(url).unwrap().split_last();
        let (above, last) = split("s3://b/a/c/").unwrap();
        assert_eq!((above, &*last), (Location::parse("s3://b/a").unwrap(), "c"));
        let (above, last) = split("s3://b/a").unwrap();
        assert_eq!((above, &*last), (Location::parse("s3://b").unwrap(), "a"));
        assert_eq!(split("s3://b"), None);
        for (url, above) in [("a", "."), ("/a", "/")] {
            assert_eq!(split(url).unwrap().0, Location::parse(above).unwrap());
        }
    }
}
