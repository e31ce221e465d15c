use super::*;
use crate::{Catalog, Reason, Retention, retention::UPLOAD_SECS_MAX};
use object_store::ObjectStore as _;
use std::{fs, sync::Arc};

const CLUSTER: &str = "00000000000000aa";

fn description(bytes: u64) -> Description {
    Description {
        format: 1,
        cluster_id: CLUSTER.to_owned(),
        taken_at: "2026-12-24T10:15:00Z".to_owned(),
        revision: 7,
        compact_revision: -1,
        hash: 1,
        bytes,
        ..Description::default()
    }
}

async fn prune(
    backups: &Repository,
    count: usize,
    now: chrono::DateTime<chrono::Utc>,
) -> Vec<Backup> {
    let retention = Retention {
        count,
        period: std::time::Duration::ZERO,
        includes_manual: true,
    };
    let mut deleted = Vec::new();
    for timeline in Catalog::load(backups, None).await.unwrap().timelines {
        deleted.extend(backups.prune(&timeline, retention, now).await.unwrap());
    }
    deleted
}

fn name(unix_secs: i64) -> Name {
    Name::full(7, unix_secs)
}

#[tokio::test]
async fn backup_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let url = dir.path().join("new/backups").display().to_string();
    let backups = Repository::create(&Location::parse(&url).unwrap()).unwrap();
    // Large enough for an upload in several parts.
    let data: Vec<u8> = (0..crate::upload::PART_BYTES + 100)
        .map(|byte| byte as u8)
        .collect();
    let (file, copy) = (dir.path().join("snapshot"), dir.path().join("copy"));
    fs::write(&file, &data).unwrap();
    let description = description(data.len() as u64);
    let mut reported = 0;
    let mut on_progress = |sent| reported = sent;
    let saved = backups.save(&file, &description, name(1000), &mut on_progress);
    let saved = saved.await.unwrap();
    assert_eq!(reported, data.len() as u64);

    let found = backups.list(None).await.unwrap();
    assert_eq!(
        (found.complete, found.incomplete),
        (vec![saved.clone()], vec![])
    );
    let stored = backups.describe(&saved).await.unwrap().unwrap();
    assert!(backups.has_sha256(&saved, &stored.sha256).await.unwrap());
    assert_eq!(
        Description {
            sha256: String::new(),
            ..stored
        },
        description
    );
    backups.fetch(&saved, &copy, &mut |_| {}).await.unwrap();
    assert!(fs::read(&copy).unwrap() == data);
    let full_disk = backups
        .fetch(&saved, "/dev/full".as_ref(), &mut |_| {})
        .await;
    assert!(
        matches!(full_disk, Err(FetchError::Local(_))),
        "{full_disk:?}"
    );
}

#[tokio::test]
async fn unrelated_files_are_neither_listed_nor_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = dir.path().join(CLUSTER);
    fs::create_dir(&cluster).unwrap();
    let foreign = [
        dir.path().join("Full-00000000-00000007-1000"),
        dir.path().join("notes.txt"),
        cluster.join("etcd-snapshot-node1-1766571300"),
        cluster.join("Full-00000000-00000007-1000.bak"),
    ];
    for path in &foreign {
        fs::write(path, "x").unwrap();
    }
    // Simulate an interrupted upload and an interrupted deletion.
    fs::write(cluster.join(name(1000).to_string()), "x").unwrap();
    fs::write(cluster.join(format!("{}.json", name(2000))), "{}").unwrap();
    let url = format!("file://{}", dir.path().display());
    let backups = Repository::open(&Location::parse(&url).unwrap()).unwrap();
    let found = backups.list(None).await.unwrap();
    assert_eq!(found.complete, []);
    assert_eq!((found.incomplete.len(), found.lost.len()), (1, 1));
    let later = chrono::DateTime::from_timestamp(2 * UPLOAD_SECS_MAX, 0).unwrap();
    assert_eq!(prune(&backups, 1, later).await, []);
    assert_eq!(backups.list(None).await.unwrap(), Listing::default());
    assert!(foreign.iter().all(|path| path.exists()));
}

#[tokio::test]
async fn a_damaged_upload_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let url = dir.path().display().to_string();
    let backups = Repository::open(&Location::parse(&url).unwrap()).unwrap();
    let mut upload = backups.upload(CLUSTER, name(1000), 4).await.unwrap();
    upload.send(vec![7; 100_000].into()).await.unwrap();
    let sent = upload.finish().await.unwrap();
    let description = description(100_000);
    let saved = backups.describe_upload(name(1000), &description).await;
    let saved = saved.unwrap();
    assert!(backups.has_sha256(&saved, &sent.sha256).await.unwrap());
    fs::write(dir.path().join(saved.to_string()), vec![8; 100_000]).unwrap();
    assert!(!backups.has_sha256(&saved, &sent.sha256).await.unwrap());
}

#[tokio::test]
async fn increments_are_downloaded_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let url = dir.path().display().to_string();
    let backups = Repository::open(&Location::parse(&url).unwrap()).unwrap();
    for revision in 1..=40 {
        let increment = Increment {
            format: increment::FORMAT,
            first_revision: revision,
            ..Default::default()
        };
        let name = Name {
            first: revision,
            ..name(1000)
        };
        let file = increment::encode(&increment).unwrap();
        backups.save_increment(CLUSTER, name, file).await.unwrap();
    }
    let mut found = backups.list(Some(CLUSTER)).await.unwrap().increments;
    found.sort_by_key(|backup| backup.name.first);
    let read = backups
        .increments(found)
        .map(|it| it.unwrap().first_revision);
    let read: Vec<i64> = read.collect().await;
    assert_eq!(read, (1..=40).collect::<Vec<i64>>());
    assert_eq!(
        backups.list(Some("00000000000000ab")).await.unwrap(),
        Listing::default()
    );
}

#[tokio::test]
async fn retention_keeps_exactly_the_newest_of_300_backups() {
    const DAY: i64 = 24 * 3600;
    let dir = tempfile::tempdir().unwrap();
    let cluster = dir.path().join(CLUSTER);
    fs::create_dir(&cluster).unwrap();
    let mut expected = Vec::new();
    for day in 1..=300 {
        let full = name(day * DAY);
        let increment = Name { first: 7, ..full };
        let own = [
            full.to_string(),
            format!("{full}.json"),
            increment.to_string(),
        ];
        let foreign = [format!("{full}.bak"), format!("etcd-snapshot-{day}")];
        for file in own.iter().chain(&foreign) {
            fs::write(cluster.join(file), "x").unwrap();
        }
        expected.extend(own.into_iter().filter(|_| day > 270).chain(foreign));
    }
    let url = dir.path().display().to_string();
    let backups = Repository::open(&Location::parse(&url).unwrap()).unwrap();
    let now = chrono::DateTime::from_timestamp(301 * DAY, 0).unwrap();
    assert_eq!(prune(&backups, 30, now).await.len(), 270);
    assert_eq!(fs::read_dir(&cluster).unwrap().count(), expected.len());
    assert!(expected.iter().all(|file| cluster.join(file).exists()));
}

#[tokio::test]
async fn the_parts_of_a_killed_upload_are_deleted_a_day_later() {
    use object_store::{memory::InMemory, multipart::MultipartStore as _};
    let bucket = Arc::new(InMemory::new());
    let backups = Repository {
        store: Store {
            objects: bucket.clone(),
            bucket: Some(bucket.clone()),
            pages: None,
        },
        folder: Path::default(),
        escaped: None,
        is_confined: false.into(),
        location: Location::parse("s3://bucket").unwrap(),
        keys: Keys::default(),
        compresses: false,
    };
    let mut finished = backups.upload(CLUSTER, name(1), 4).await.unwrap();
    finished.send("data".into()).await.unwrap();
    finished.finish().await.unwrap();
    let saved = backups.describe_upload(name(1), &description(4)).await;
    saved.unwrap();
    backups
        .upload(CLUSTER, name(2), 4)
        .await
        .unwrap()
        .abort()
        .await;
    assert_eq!(bucket.list(None).count().await, 2, "no record is left");

    drop(backups.upload(CLUSTER, name(3), 4).await.unwrap());
    let target = backups.upload_target(CLUSTER, &name(3)).unwrap();
    let id = bucket
        .get(&target.record)
        .await
        .unwrap()
        .bytes()
        .await
        .unwrap();
    let id = String::from_utf8(id.into()).unwrap();
    for (now, is_open) in [(UPLOAD_SECS_MAX, true), (UPLOAD_SECS_MAX + 4, false)] {
        let now = chrono::DateTime::from_timestamp(now, 0).unwrap();
        assert_eq!(prune(&backups, 1, now).await, []);
        let part = bucket.put_part(&target.file, &id, 0, "part".into()).await;
        assert_eq!(part.is_ok(), is_open);
    }
    assert_eq!(bucket.list(None).count().await, 2, "no record is left");
}

#[tokio::test]
async fn a_folder_with_an_escaped_name_is_read_and_pruned() {
    let bucket = Arc::new(object_store::memory::InMemory::new());
    let location = Location::parse("s3://bucket/~ops/zürich").unwrap();
    let open = |folder, escaped| Repository {
        store: Store {
            objects: bucket.clone(),
            bucket: None,
            pages: None,
        },
        folder,
        escaped,
        is_confined: false.into(),
        location: location.clone(),
        keys: Keys::default(),
        compresses: false,
    };
    let earlier = open(Path::parse("%7Eops/z%C3%BCrich").unwrap(), None);
    let current = open(
        Path::parse("~ops/zürich").unwrap(),
        Some(location.escaped_folder()),
    );
    for (backups, secs) in [(&earlier, 1), (&current, 2)] {
        let mut upload = backups.upload(CLUSTER, name(secs), 4).await.unwrap();
        upload.send("data".into()).await.unwrap();
        upload.finish().await.unwrap();
        backups
            .describe_upload(name(secs), &description(4))
            .await
            .unwrap();
    }
    let found = current.list(None).await.unwrap().complete;
    assert_eq!(found.len(), 2);
    assert_eq!(
        current.describe(&found[0]).await.unwrap(),
        Some(description(4))
    );
    assert_eq!(prune(&current, 1, chrono::Utc::now()).await, found[..1]);
    assert_eq!(earlier.list(None).await.unwrap(), Listing::default());
}

/// Saves a small backup of format 1.
async fn save(backups: &Repository, unix_secs: i64, reason: Reason) -> Backup {
    let mut upload = backups.upload(CLUSTER, name(unix_secs), 4).await.unwrap();
    upload.send("data".into()).await.unwrap();
    upload.finish().await.unwrap();
    let description = Description {
        reason,
        ..description(4)
    };
    let saved = backups.describe_upload(name(unix_secs), &description);
    saved.await.unwrap()
}

fn open_in(dir: &tempfile::TempDir, recipients: Option<Recipients>) -> Repository {
    let location = Location::parse(dir.path().to_str().unwrap()).unwrap();
    Repository::open(&location).unwrap().with_keys(Keys {
        recipients,
        identities: None,
    })
}

#[tokio::test]
async fn a_server_deletes_no_manual_backup() {
    let dir = tempfile::tempdir().unwrap();
    let backups = open_in(&dir, None);
    save(&backups, 1, Reason::Manual).await;
    let old = save(&backups, 2, Reason::Schedule).await;
    save(&backups, 3, Reason::Schedule).await;
    let retention = Retention {
        count: 1,
        period: std::time::Duration::ZERO,
        includes_manual: false,
    };
    let catalog = Catalog::load(&backups, None).await.unwrap();
    let deleted = backups.prune(&catalog.timelines[0], retention, chrono::Utc::now());
    assert_eq!(deleted.await.unwrap(), [old]);
}

#[tokio::test]
async fn a_writer_without_keys_gets_those_of_its_cluster() {
    const KEY: &str = "age16sfwx74axsc8ntcf9dx8ndwd8ugxdz6qdvhsxp8apl94k92su5jsm62779";
    let dir = tempfile::tempdir().unwrap();
    let [keys, none] = [KEY, "none"].map(|it| Recipients::parse(&[it.to_owned()]).unwrap());
    let recorded = async |cluster: &str| {
        let backups = open_in(&dir, None);
        let catalog = Catalog::load(&backups, None).await.unwrap();
        backups
            .recorded_recipients(&catalog, cluster, &[], "--flag")
            .await
    };
    let saved = save(&open_in(&dir, keys.clone()), 1, Reason::Manual).await;
    assert_eq!(recorded(CLUSTER).await.unwrap(), keys);
    assert_eq!(recorded("00000000000000ab").await.unwrap(), None);

    // This description doesn't record the keys.
    let earlier = open_in(&dir, None);
    earlier
        .describe_upload(saved.name, &description(4))
        .await
        .unwrap();
    let refused = recorded(CLUSTER).await.unwrap_err().to_string();
    assert!(refused.contains("set --flag"), "{refused}");

    for told in [keys, none] {
        let server = open_in(&dir, told.clone());
        server.save_heartbeat(CLUSTER, 0xaa, 1).await.unwrap();
        assert_eq!(recorded(CLUSTER).await.unwrap(), told);
    }
}

#[tokio::test]
async fn a_restored_cluster_asks_for_keys_if_its_parent_is_hidden() {
    let dir = tempfile::tempdir().unwrap();
    let backups = open_in(&dir, None);
    let name = Name::at(1, Default::default(), 1000);
    let unknown = Description {
        format: 99,
        ..description(0)
    };
    backups.describe_upload(name, &unknown).await.unwrap();
    let own = "00000000000000ab";
    let catalog = Catalog::load_around(&backups, Some(own)).await.unwrap();
    let lineage = [2, 1].map(|timeline| crate::lineage::Branch {
        timeline,
        ..Default::default()
    });
    let recorded = |lineage| backups.recorded_recipients(&catalog, own, lineage, "--flag");
    assert_eq!(recorded(&lineage[..1]).await.unwrap(), None);
    let refused = recorded(&lineage).await.unwrap_err().to_string();
    assert!(refused.contains("before the restore"), "{refused}");
}
