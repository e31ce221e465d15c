//! Lists the objects of a location.
//!
//! The top of a volume may hold directories that the server can't read, such as `lost+found`, so
//! only the directories of clusters are entered. A bucket may hold keys that `object_store` refuses
//! to list, such as `logs//today`. Then, too, only the clusters' folders are listed.

use crate::location::{Location, Store};
use futures_util::{TryStreamExt as _, future::try_join_all};
use object_store::{
    Error, ObjectMeta, Result,
    list::{PaginatedListOptions, PaginatedListStore},
    path::{DELIMITER, Path},
};
use std::{collections::BTreeSet, fs, io};

/// The number of hex digits in a cluster ID.
const CLUSTER_DIGITS: usize = 16;

/// The objects below `folder`, in no order.
pub async fn objects(store: &Store, location: &Location, folder: &Path) -> Result<Vec<ObjectMeta>> {
    let clusters = match (location, &store.pages) {
        (Location::Directory(directory), _) if folder.is_root() => {
            cluster_directories(directory.as_ref()).map_err(|error| Error::Generic {
                store: "directory",
                source: format!("{directory}: {error}").into(),
            })?
        }
        (_, pages) => match (below(store, folder).await, pages) {
            (Err(refusal @ Error::InvalidPath { .. }), Some(pages)) => {
                let clusters = cluster_folders(&**pages, folder).await?;
                // The key may be in the folder of a cluster, which must not seem empty.
                if folder.filename().is_some_and(is_cluster) && clusters.is_empty() {
                    return Err(refusal);
                }
                clusters
            }
            (listed, _) => return listed,
        },
    };
    let mut objects = Vec::new();
    for cluster in clusters {
        objects.extend(below(store, &folder.clone().join(cluster)).await?);
    }
    Ok(objects)
}

async fn below(store: &Store, folder: &Path) -> Result<Vec<ObjectMeta>> {
    let prefix = Some(folder).filter(|it| !it.is_root());
    store.objects.list(prefix).try_collect().await
}

/// The names of the clusters' folders in a bucket. Asks for each first digit, so that the responses
/// contain as few other keys as possible.
async fn cluster_folders(store: &dyn PaginatedListStore, folder: &Path) -> Result<Vec<String>> {
    let prefixes = (0..16).map(|digit| folder.clone().join(format!("{digit:x}")));
    let found = try_join_all(prefixes.map(|prefix| children(store, prefix))).await?;
    let name = |path: &Path| Some(path.prefix_match(folder)?.next()?.as_ref().to_owned());
    let names: BTreeSet<String> = found.iter().flatten().filter_map(name).collect();
    Ok(names.into_iter().filter(|it| is_cluster(it)).collect())
}

/// The folders and objects whose paths begin with `prefix`, without the content of the folders.
async fn children(store: &dyn PaginatedListStore, prefix: Path) -> Result<Vec<Path>> {
    let (mut paths, mut page_token) = (Vec::new(), None);
    loop {
        let options = PaginatedListOptions {
            delimiter: Some(DELIMITER.into()),
            page_token,
            ..PaginatedListOptions::default()
        };
        let page = store.list_paginated(Some(prefix.as_ref()), options).await?;
        paths.extend(page.result.common_prefixes);
        paths.extend(page.result.objects.into_iter().map(|it| it.location));
        page_token = page.page_token;
        if page_token.is_none() {
            return Ok(paths);
        }
    }
}

/// The names of the clusters' subdirectories.
fn cluster_directories(directory: &std::path::Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_cluster(&name) && !directory.join(&name).is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Whether `name` is a cluster ID.
pub fn is_cluster(name: &str) -> bool {
    name.len() == CLUSTER_DIGITS && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_directories_are_not_entered() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["00000000000000aa", "lost+found"] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("file"), "").unwrap();
        }
        // Unlike missing permissions, a loop makes the walk fail for root, too.
        std::os::unix::fs::symlink(".", dir.path().join("lost+found/loop")).unwrap();
        let location = Location::Directory(dir.path().display().to_string());
        let (store, folder) = location.open(false).unwrap();
        let found = objects(&store, &location, &folder).await.unwrap();
        let found: Vec<Path> = found.into_iter().map(|it| it.location).collect();
        assert_eq!(found, [Path::from("00000000000000aa/file")]);
    }

    /// A server for the bucket `b`, whose listings have these keys. It accepts any text as a key.
    fn serve(keys: &'static [&'static str]) -> String {
        use std::io::{BufRead as _, Write as _};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let lines = io::BufReader::new(&socket)
                    .lines()
                    .map_while(io::Result::ok);
                let head: Vec<String> = lines.take_while(|it| !it.is_empty()).collect();
                let query = head[0].split([' ', '?']).nth(2).unwrap();
                let mut pairs = url::form_urlencoded::parse(query.as_bytes());
                let prefix = pairs.find(|it| it.0 == "prefix").unwrap_or_default().1;
                let row = |key| {
                    format!(
                        "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                    )
                };
                let rows: String = keys
                    .iter()
                    .filter(|it| it.starts_with(&*prefix))
                    .map(row)
                    .collect();
                write!(
                    socket,
                    "HTTP/1.0 200 OK\r\n\r\n<ListBucketResult>{rows}</ListBucketResult>"
                )
                .unwrap();
            }
        });
        endpoint
    }

    #[tokio::test]
    async fn a_key_that_is_no_valid_path_hides_no_backups() {
        let endpoint = serve(&["00000000000000aa/file", "logs//today"]);
        let client = object_store::aws::AmazonS3Builder::new()
            .with_endpoint(endpoint)
            .with_allow_http(true)
            .with_bucket_name("b")
            .with_access_key_id("dummy")
            .with_secret_access_key("dummy");
        let client = std::sync::Arc::new(client.build().unwrap());
        let store = Store {
            objects: client.clone(),
            bucket: None,
            pages: Some(client),
        };
        let location = Location::parse("s3://b").unwrap();
        let found = objects(&store, &location, &Path::default()).await.unwrap();
        let found: Vec<Path> = found.into_iter().map(|it| it.location).collect();
        assert_eq!(found, [Path::from("00000000000000aa/file")]);
    }
}
