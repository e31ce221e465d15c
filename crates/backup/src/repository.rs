//! Saves, lists, downloads and deletes the backups in a location (a local directory, or a folder in
//! an object store).

mod prune;
mod recipients;
mod scope;

pub use scope::Scope;

use crate::{
    description::Description,
    download,
    encryption::{self, Keys, NO_IDENTITY, Recipients},
    error::{FetchError, is_forbidden, store_error},
    heartbeat::Heartbeat,
    increment,
    listing::{self, is_cluster},
    location::{Location, Store},
    name::{Backup, Name},
    recorded_upload::UploadTarget,
    upload::{Upload, Uploaded, compressor},
};
use anyhow::{Context as _, anyhow};
use aws_lc_rs::digest;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use object_store::{GetResult, ObjectStoreExt as _, PutPayload, path::Path};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use sternpost_proto::internal::Increment;
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncWriteExt as _},
};

/// How many increments (files with the changes between full backups) are downloaded at once. Most
/// are small, so request latency dominates.
pub(crate) const CONCURRENT_DOWNLOADS: usize = 16;
/// The size of one read from the snapshot file.
const READ_BYTES: usize = 1 << 20;
/// The suffix of a backup's metadata file.
const DESCRIPTION: &str = ".json";
/// The suffix of the object that records the ID of a backup's upload.
const UPLOAD_RECORD: &str = ".upload";
const MISSING: &str = "the file is missing";

/// An open location.
pub struct Repository {
    store: Store,
    folder: Path,
    /// The folder's escaped name, if that differs. Backups under it are also read and pruned.
    escaped: Option<Path>,
    /// Set once a listing has shown that the credentials allow only that second folder.
    is_confined: AtomicBool,
    location: Location,
    keys: Keys,
    compresses: bool,
}

/// The objects in a location that belong to backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Complete backups, the oldest first.
    pub complete: Vec<Backup>,
    /// Increments, in no order.
    pub increments: Vec<Backup>,
    /// Uploads that are in progress or were interrupted: they have no metadata file.
    pub incomplete: Vec<Backup>,
    /// Metadata files whose snapshot is missing.
    pub lost: Vec<Backup>,
}

impl Repository {
    /// Opens a location that exists.
    pub fn open(location: &Location) -> anyhow::Result<Self> {
        Self::of(location, false)
    }

    /// Opens a location, and creates its directory if it is missing.
    pub fn create(location: &Location) -> anyhow::Result<Self> {
        Self::of(location, true)
    }

    fn of(location: &Location, create: bool) -> anyhow::Result<Self> {
        let (store, folder) = location.open(create)?;
        Ok(Self {
            store,
            escaped: Some(location.escaped_folder()).filter(|it| *it != folder),
            folder,
            is_confined: AtomicBool::new(false),
            location: location.clone(),
            keys: Keys::default(),
            compresses: false,
        })
    }

    /// Sets the keys with which backups are encrypted and decrypted.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    /// Sets whether new full backups are compressed.
    #[must_use]
    pub fn with_compression(self, compresses: bool) -> Self {
        Self { compresses, ..self }
    }

    fn recipients(&self) -> Option<&Recipients> {
        self.keys.recipients.as_ref().filter(|it| it.encrypts())
    }

    /// Lists the backups of all clusters, or of one. Other objects are ignored.
    pub async fn list(&self, cluster: Option<&str>) -> anyhow::Result<Listing> {
        let files = self.all_files(cluster).await?;
        let mut found = Listing::default();
        // For each full backup, collect the snapshot's size and whether its metadata file exists.
        let mut fulls: BTreeMap<(i64, String, Name), (Option<u64>, bool)> = BTreeMap::new();
        for ((cluster, name, suffix), bytes) in files {
            if !name.is_full() {
                found.increments.push(Backup {
                    cluster,
                    name,
                    bytes,
                });
                continue;
            }
            let entry = fulls.entry((name.unix_millis, cluster, name)).or_default();
            match suffix {
                DESCRIPTION => entry.1 = true,
                UPLOAD_RECORD => {}
                _ => entry.0 = Some(bytes),
            }
        }
        for ((_, cluster, name), (bytes, is_described)) in fulls {
            let list = match (bytes, is_described) {
                (Some(_), true) => &mut found.complete,
                (None, true) => &mut found.lost,
                (_, false) => &mut found.incomplete,
            };
            list.push(Backup {
                cluster,
                name,
                bytes: bytes.unwrap_or(0),
            });
        }
        Ok(found)
    }

    async fn all_files(&self, cluster: Option<&str>) -> anyhow::Result<BTreeMap<FileName, u64>> {
        let files = self.files(&self.folder, cluster).await;
        let Some(escaped) = &self.escaped else {
            return files;
        };
        match (files, self.files(escaped, cluster).await) {
            (Err(error), Ok(older)) if is_forbidden(&error) => {
                self.is_confined.store(true, Relaxed);
                Ok(older)
            }
            (files, older) => Ok(files?.into_iter().chain(unless_forbidden(older)?).collect()),
        }
    }

    /// The files of backups in a folder, with their sizes.
    async fn files(
        &self,
        folder: &Path,
        cluster: Option<&str>,
    ) -> anyhow::Result<BTreeMap<FileName, u64>> {
        let listed = cluster.map_or_else(|| folder.clone(), |it| folder.clone().join(it));
        let objects = listing::objects(&self.store, &self.location, &listed).await;
        let objects = objects.map_err(store_error)?.into_iter();
        Ok(objects
            .filter_map(|it| Some((parse(folder, &it.location)?, it.size)))
            .collect())
    }

    /// Starts the upload of a snapshot of about `bytes` bytes. The backup counts as complete only
    /// after [`Self::describe_upload`] has written its metadata file.
    pub async fn upload(&self, cluster: &str, name: Name, bytes: u64) -> anyhow::Result<Upload> {
        let cipher = self.recipients().map(Recipients::cipher);
        let cipher = cipher.transpose()?;
        let compressor = self.compresses.then(compressor).transpose()?;
        let file = self.path(cluster, &name.to_string());
        let upload = match self.upload_target(cluster, &name) {
            Some(target) => target.begin().await,
            None => self.store.objects.put_multipart(&file).await,
        };
        Ok(Upload::new(
            upload.map_err(store_error)?,
            bytes,
            compressor,
            cipher,
        ))
    }

    fn upload_target(&self, cluster: &str, name: &Name) -> Option<UploadTarget> {
        Some(UploadTarget {
            bucket: self.store.bucket.clone()?,
            file: self.path(cluster, &name.to_string()),
            record: self.path(cluster, &format!("{name}{UPLOAD_RECORD}")),
        })
    }

    /// Writes the metadata file of an uploaded snapshot.
    pub async fn describe_upload(
        &self,
        name: Name,
        description: &Description,
    ) -> anyhow::Result<Backup> {
        let json = serde_json::to_vec_pretty(&Description {
            recipients: self.recipients().cloned(),
            ..description.clone()
        })?;
        let cluster = &description.cluster_id;
        let target = self.path(cluster, &format!("{name}{DESCRIPTION}"));
        self.put(&target, json).await?;
        Ok(Backup {
            cluster: cluster.clone(),
            name,
            bytes: description.bytes,
        })
    }

    /// Uploads a snapshot file. `on_progress` is called with the number of bytes sent so far.
    pub async fn save(
        &self,
        file: &std::path::Path,
        description: &Description,
        name: Name,
        on_progress: &mut (dyn FnMut(u64) + Send),
    ) -> anyhow::Result<Backup> {
        let read = |error: std::io::Error| anyhow!("{}: {error}", file.display());
        let mut source = File::open(file).await.map_err(read)?;
        let mut upload = self
            .upload(&description.cluster_id, name, description.bytes)
            .await?;
        let mut sent = 0;
        let copied = loop {
            let mut buffer = BytesMut::with_capacity(READ_BYTES);
            match source.read_buf(&mut buffer).await {
                Ok(0) => break Ok(()),
                Ok(bytes) => sent += bytes as u64,
                Err(error) => break Err(read(error)),
            }
            if let Err(error) = upload.send(buffer.freeze()).await {
                break Err(error);
            }
            on_progress(sent);
        };
        if let Err(error) = copied {
            upload.abort().await;
            return Err(error);
        }
        let Uploaded { bytes, sha256 } = upload.finish().await?;
        self.describe_upload(
            name,
            &Description {
                bytes,
                sha256,
                ..description.clone()
            },
        )
        .await
    }

    /// Encodes an increment as a file: compressed, and encrypted if there are recipients.
    pub fn encode(&self, increment: Increment) -> std::io::Result<Vec<u8>> {
        match self.recipients() {
            Some(recipients) => increment::encode(&increment::seal(increment, recipients)?),
            None => increment::encode(&increment),
        }
    }

    /// Uploads the file of an increment.
    pub async fn save_increment(
        &self,
        cluster: &str,
        name: Name,
        file: Vec<u8>,
    ) -> anyhow::Result<()> {
        self.put(&self.path(cluster, &name.to_string()), file).await
    }

    /// Records that a cluster ran on a timeline at a time, and for which keys it encrypts.
    pub async fn save_heartbeat(
        &self,
        cluster: &str,
        timeline: u64,
        unix_millis: i64,
    ) -> anyhow::Result<()> {
        let json = serde_json::to_vec_pretty(&Heartbeat {
            unix_millis,
            recipients: self.keys.recipients.clone(),
        })?;
        let path = self.path(cluster, &Heartbeat::file_name(timeline));
        self.put(&path, json).await
    }

    /// Reads the heartbeat of a timeline; `None` if it is missing or damaged.
    pub(crate) async fn heartbeat(
        &self,
        cluster: &str,
        timeline: u64,
    ) -> anyhow::Result<Option<Heartbeat>> {
        let name = Heartbeat::file_name(timeline);
        let found = match self.get_named(cluster, &name).await {
            // Under some policies, S3 answers "forbidden" for a missing key.
            Err(_) if !self.is_listed(&self.path(cluster, &name)).await? => None,
            found => found?,
        };
        let Some(found) = found else {
            return Ok(None);
        };
        let json = found.bytes().await.map_err(store_error)?;
        Ok(serde_json::from_slice(&json).ok())
    }

    async fn is_listed(&self, file: &Path) -> anyhow::Result<bool> {
        let folder = file.parent().unwrap_or_default();
        let objects = listing::objects(&self.store, &self.location, &folder).await;
        let objects = objects.map_err(store_error)?;
        Ok(objects.iter().any(|it| it.location == *file))
    }

    /// Downloads increments, several at a time, and decodes one at a time.
    pub fn increments(
        &self,
        names: Vec<Backup>,
    ) -> impl Stream<Item = anyhow::Result<Increment>> + Send + '_ {
        let downloads = names
            .into_iter()
            .map(move |name| async move { self.read(&name, "").await });
        let files = futures_util::stream::iter(downloads).buffered(CONCURRENT_DOWNLOADS);
        files.map(|file| self.decode(file?))
    }

    /// Downloads one increment.
    pub async fn increment(&self, backup: &Backup) -> anyhow::Result<Increment> {
        self.decode(self.read(backup, "").await?)
    }

    fn decode(&self, file: Option<Bytes>) -> anyhow::Result<Increment> {
        let increment = increment::decode(&file.context(MISSING)?)?;
        match &self.keys.identities {
            Some(identities) => increment::open(increment, identities),
            None if increment.sealed.is_empty() => Ok(increment),
            None => Err(anyhow!(NO_IDENTITY)),
        }
    }

    /// Downloads an increment, and checks its checksums. This needs no secret key.
    pub async fn is_intact(&self, increment: &Backup) -> anyhow::Result<bool> {
        Ok(self.rows_checksum(increment).await?.is_some())
    }

    /// The checksum of an increment's rows; `None` if the file is missing or damaged.
    pub async fn rows_checksum(&self, increment: &Backup) -> anyhow::Result<Option<u32>> {
        Ok(self.plaintext(increment).await?.map(|it| it.checksum))
    }

    /// The parts of an increment that need no secret key; `None` if the file is missing or damaged.
    pub(crate) async fn plaintext(&self, increment: &Backup) -> anyhow::Result<Option<Increment>> {
        let file = self.read(increment, "").await?;
        Ok(file.and_then(|file| increment::decode(&file).ok()))
    }

    async fn put(&self, path: &Path, content: Vec<u8>) -> anyhow::Result<()> {
        let put = self
            .store
            .objects
            .put(path, PutPayload::from(content))
            .await;
        put.map(drop).map_err(store_error)
    }

    /// Starts a download; `None` if the file doesn't exist.
    async fn get(&self, backup: &Backup, suffix: &str) -> anyhow::Result<Option<GetResult>> {
        let name = format!("{}{suffix}", backup.name);
        self.get_named(&backup.cluster, &name).await
    }

    async fn get_named(&self, cluster: &str, name: &str) -> anyhow::Result<Option<GetResult>> {
        let found = self.get_at(&self.path(cluster, name)).await?;
        match self.escaped_path(cluster, name) {
            Some(path) if found.is_none() => unless_forbidden(self.get_at(&path).await),
            _ => Ok(found),
        }
    }

    async fn get_at(&self, path: &Path) -> anyhow::Result<Option<GetResult>> {
        match download::get(&self.store.objects, path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => found.map(Some).map_err(store_error),
        }
    }

    async fn read(&self, backup: &Backup, suffix: &str) -> anyhow::Result<Option<Bytes>> {
        match self.get(backup, suffix).await? {
            Some(found) => found.bytes().await.map(Some).map_err(store_error),
            None => Ok(None),
        }
    }

    /// Reads the metadata file of a backup; `None` if it is missing or damaged.
    pub async fn describe(&self, backup: &Backup) -> anyhow::Result<Option<Description>> {
        let json = self.read(backup, DESCRIPTION).await?;
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Downloads the snapshot of a backup. `on_progress` is called with the number of bytes
    /// received so far.
    pub async fn fetch(
        &self,
        backup: &Backup,
        to: &std::path::Path,
        on_progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), FetchError> {
        let found = self
            .get(backup, "")
            .await
            .map_err(|error| FetchError::Inaccessible(error.to_string()))?;
        let found = found.ok_or_else(|| FetchError::Damaged(MISSING.to_owned()))?;
        let mut parts = found
            .into_stream()
            .map_err(|error| FetchError::Inaccessible(store_error(error).to_string()));
        let write = |error: std::io::Error| FetchError::local(to, &error);
        let mut file = File::create(to).await.map_err(write)?;
        let mut received = 0;
        while let Some(part) = parts.try_next().await? {
            file.write_all(&part).await.map_err(write)?;
            received += part.len() as u64;
            on_progress(received);
        }
        file.flush().await.map_err(write)?;
        encryption::decrypt_file(to, self.keys.identities.as_ref())
    }

    /// Downloads a snapshot, and returns whether it exists and has this SHA-256.
    pub async fn has_sha256(&self, backup: &Backup, expected: &str) -> anyhow::Result<bool> {
        let Some(found) = self.get(backup, "").await? else {
            return Ok(false);
        };
        let mut parts = found.into_stream();
        let mut digest = digest::Context::new(&digest::SHA256);
        while let Some(part) = parts.try_next().await.map_err(store_error)? {
            digest.update(&part);
        }
        Ok(hex::encode(digest.finish()) == expected)
    }

    fn path(&self, cluster: &str, name: &str) -> Path {
        let confined = self
            .escaped_path(cluster, name)
            .filter(|_| self.is_confined.load(Relaxed));
        confined.unwrap_or_else(|| self.folder.clone().join(cluster).join(name))
    }

    fn escaped_path(&self, cluster: &str, name: &str) -> Option<Path> {
        Some(self.escaped.clone()?.join(cluster).join(name))
    }
}

/// The cluster ID, the backup's name and the suffix in the path of a file.
type FileName = (String, Name, &'static str);

/// Parses the path of an object below `folder`.
fn parse(folder: &Path, path: &Path) -> Option<FileName> {
    let parts: Vec<_> = path.prefix_match(folder)?.collect();
    let [cluster, name] = &parts[..] else {
        return None;
    };
    let cluster = cluster.as_ref();
    let name = name.as_ref();
    let mut suffixes = [DESCRIPTION, UPLOAD_RECORD, ""].into_iter();
    let (stem, suffix) = suffixes.find_map(|it| Some((name.strip_suffix(it)?, it)))?;
    let parsed: Name = stem.parse().ok()?;
    // An increment has no metadata file or upload record, so its name takes no suffix.
    (is_cluster(cluster) && (parsed.is_full() || suffix.is_empty()))
        .then(|| (cluster.to_owned(), parsed, suffix))
}

/// Credentials may be limited to the folder in the URL. The escaped folder then counts as empty.
fn unless_forbidden<T: Default>(result: anyhow::Result<T>) -> anyhow::Result<T> {
    match result {
        Err(error) if is_forbidden(&error) => Ok(T::default()),
        result => result,
    }
}

#[cfg(test)]
mod tests;
