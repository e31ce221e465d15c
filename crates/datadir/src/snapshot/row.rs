//! Parses rows of the history (etcd's bucket `key`) without decoding the whole value.

use anyhow::Context as _;

/// The byte that follows the revision in the row key of a deletion.
const DELETION: u8 = b't';
const REVISION_BYTES: usize = 17;

/// The revision in a row's key. These byte strings sort in revision order.
pub type Revision = [u8; REVISION_BYTES];

/// The parsed fields of a row.
pub struct Row<'r> {
    /// The main revision and the sub-revision.
    pub revision: Revision,
    /// The revision that clients see.
    pub main: i64,
    /// Whether the row is a tombstone.
    pub is_deletion: bool,
    /// The user's key. It is empty in a placeholder row, which changes no key and only advances the
    /// store's revision.
    pub key: &'r [u8],
}

impl<'r> Row<'r> {
    /// Parses a row of the bucket `key`.
    pub fn read(key: &[u8], value: &'r [u8]) -> anyhow::Result<Self> {
        let revision: Option<&Revision> = key.first_chunk();
        let revision = revision.context("a row of the history has no revision")?;
        let main = revision.first_chunk().expect("a revision has 17 bytes");
        Ok(Self {
            revision: *revision,
            main: i64::from_be_bytes(*main),
            is_deletion: key.get(REVISION_BYTES) == Some(&DELETION),
            key: user_key(value).context("a row of the history is truncated")?,
        })
    }
}

/// The key in an encoded `mvccpb.KeyValue`. It is the first field.
fn user_key(value: &[u8]) -> Option<&[u8]> {
    let Some((0x0a, mut rest)) = value.split_first() else {
        return value.is_empty().then_some(value);
    };
    let length = prost::encoding::decode_varint(&mut rest).ok()?;
    rest.get(..usize::try_from(length).ok()?)
}
