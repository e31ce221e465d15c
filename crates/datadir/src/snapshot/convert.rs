//! Copies a snapshot so that an older etcd starts on it. The data has the same format in etcd 3.5 to
//! 3.7, but etcd refuses a file that names a later version than its own.

use super::{
    File, leases,
    schema::{
        self, AUTH_ROLES, AUTH_USERS, CLUSTER, CLUSTER_VERSION_KEY, LEASE, META, Reader, Row,
        STORAGE_VERSION,
    },
};
use anyhow::bail;
use aws_lc_rs::digest;
use std::io::Write;
use sternpost_bolt::{Layout, Writer};
use sternpost_config::version::{CLUSTER_VERSION, major_minor, major_minor_lenient};

/// The output is written in pieces of at least this size.
const PIECE_BYTES: usize = 1 << 20;

/// Writes a copy of `file`, with its SHA-256, for the etcd with the major and minor version `target`.
pub fn convert(file: &File, target: (u64, u64), output: &mut dyn Write) -> anyhow::Result<()> {
    let version = file.value(META, STORAGE_VERSION)?.unwrap_or_default();
    if version_in(&version) > major_minor(CLUSTER_VERSION) {
        bail!("the snapshot is from an etcd after {CLUSTER_VERSION}");
    }
    let layout = copy(file, target, Writer::measuring(), &mut |_| Ok(()))?;
    let mut digest = digest::Context::new(&digest::SHA256);
    let mut write = |bytes: &[u8]| output.write_all(bytes).map_err(anyhow::Error::from);
    copy(file, target, Writer::writing(layout), &mut |piece| {
        digest.update(piece);
        write(piece)
    })?;
    write(digest.finish().as_ref())
}

/// Makes one pass over all rows.
fn copy(
    file: &File,
    target: (u64, u64),
    mut writer: Writer,
    emit: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<Layout> {
    for bucket in file.buckets()? {
        writer.bucket(&bucket)?;
        let mut put = |key: &[u8], value: &[u8]| {
            writer.put(key, value)?;
            if writer.ready() >= PIECE_BYTES {
                emit(&writer.take())
            } else {
                Ok(())
            }
        };
        match changed_rows(file, &bucket, target)? {
            Some(rows) => rows.iter().try_for_each(|(key, value)| put(key, value))?,
            None => file.each(&bucket, &mut put)?,
        }
    }
    let layout = writer.finish()?;
    emit(&writer.take())?;
    Ok(layout)
}

/// The new rows of a bucket; `None` if it is copied as it is.
fn changed_rows(
    file: &File,
    bucket: &[u8],
    target: (u64, u64),
) -> anyhow::Result<Option<Vec<Row>>> {
    let version_key = match str::from_utf8(bucket) {
        Ok(LEASE) => {
            return Ok(Some(
                schema::leases(leases(file)?, Reader::Restore).collect(),
            ));
        }
        Ok(name @ (AUTH_ROLES | AUTH_USERS)) if target < (3, 7) => {
            let mut rows = Vec::new();
            file.each(bucket, &mut |key, value| {
                schema::respelled(name, key, value).map(|row| rows.push(row))
            })?;
            rows.sort_unstable();
            return Ok(Some(rows));
        }
        Ok(CLUSTER) => CLUSTER_VERSION_KEY,
        Ok(META) => STORAGE_VERSION,
        _ => return Ok(None),
    };
    let mut rows = Vec::new();
    file.each(bucket, &mut |key, value| {
        let is_later = key == version_key.as_bytes() && version_in(value) > Some(target);
        match is_later {
            false => rows.push((key.to_vec(), value.to_vec())),
            // etcd 3.5 has no storage version.
            true if version_key == STORAGE_VERSION && target == (3, 5) => {}
            true => rows.push((key.to_vec(), format!("{}.{}.0", target.0, target.1).into())),
        }
        Ok(())
    })?;
    Ok(Some(rows))
}

fn version_in(value: &[u8]) -> Option<(u64, u64)> {
    major_minor_lenient(str::from_utf8(value).ok()?)
}
