//! The binary format of a bbolt file. All numbers are little-endian. bbolt uses
//! the byte order of the machine, so files from big-endian machines are not
//! supported.
//!
//! A file is a sequence of pages. Pages 0 and 1 are meta pages. The valid meta
//! page with the higher transaction ID is the current one, and it points to the
//! root page of the root bucket. The other pages contain B+tree nodes, which
//! are leaves or branches. A node that is larger than a page continues in the
//! pages after it (*overflow pages*). The table lists the fields of a page
//! header, a leaf element and a branch element:
//!
//! | bytes | page header | | bytes | leaf element | | bytes | branch element |
//! |---|---|---|---|---|---|---|---|
//! | 8 | page number | | 4 | 1 for a bucket, else 0 | | 4 | offset of the key from this element |
//! | 2 | page type | | 4 | offset of the key from this element | | 4 | length of the key |
//! | 2 | number of elements | | 4 | length of the key | | 8 | child page |
//! | 4 | number of overflow pages | | 4 | length of the value, which follows the key | | | |
//!
//! The value of a bucket consists of its root page (8 bytes) and a sequence
//! number (8 bytes). Root page 0 marks an *inline bucket*: its only node, a
//! leaf, is stored in the value, after these two fields.

/// Size of the page header.
pub(crate) const HEADER_BYTES: usize = 16;
/// Size of an element, without its key and value.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Size of a bucket's value, without an inline leaf.
pub(crate) const BUCKET_BYTES: usize = 16;
/// Size of the page header and the meta fields; the rest of a meta page is unused.
pub(crate) const META_BYTES: usize = HEADER_BYTES + 64;

/// Page types.
pub(crate) const BRANCH: u16 = 0x01;
pub(crate) const LEAF: u16 = 0x02;
pub(crate) const META: u16 = 0x04;
pub(crate) const FREELIST: u16 = 0x10;

/// Flag of a leaf element whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 0x01;

/// The longest key that bbolt accepts.
pub(crate) const KEY_BYTES_MAX: usize = 32_768;
/// The longest value that bbolt accepts.
pub(crate) const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

/// The header of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageHeader {
    pub page: u64,
    pub kind: u16,
    pub count: u16,
    pub overflow: u32,
}

impl PageHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        out[..8].copy_from_slice(&self.page.to_le_bytes());
        out[8..10].copy_from_slice(&self.kind.to_le_bytes());
        out[10..12].copy_from_slice(&self.count.to_le_bytes());
        out[12..].copy_from_slice(&self.overflow.to_le_bytes());
        out
    }

    /// Returns `None` if `bytes` is too short.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            page: u64_at(bytes, 0)?,
            kind: u16_at(bytes, 8)?,
            count: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// The content of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub page_bytes: u32,
    /// The root page of the root bucket.
    pub root: u64,
    pub freelist: u64,
    /// Number of pages in the file, free ones included.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// Encodes the meta page for page number `page` (0 or 1).
    pub(crate) fn encode(&self, page: u64) -> [u8; META_BYTES] {
        let head = PageHeader {
            page,
            kind: META,
            count: 0,
            overflow: 0,
        };
        let mut out = [0; META_BYTES];
        out[..HEADER_BYTES].copy_from_slice(&head.encode());
        let body = &mut out[HEADER_BYTES..];
        body[..4].copy_from_slice(&MAGIC.to_le_bytes());
        body[4..8].copy_from_slice(&VERSION.to_le_bytes());
        body[8..12].copy_from_slice(&self.page_bytes.to_le_bytes());
        // The flags (at 12) and the root bucket's sequence number (at 24) are always 0.
        body[16..24].copy_from_slice(&self.root.to_le_bytes());
        body[32..40].copy_from_slice(&self.freelist.to_le_bytes());
        body[40..48].copy_from_slice(&self.pages.to_le_bytes());
        body[48..56].copy_from_slice(&self.transaction.to_le_bytes());
        let sum = fnv_1a(&body[..56]);
        body[56..].copy_from_slice(&sum.to_le_bytes());
        out
    }

    /// Returns `None` if the magic number, the version or the checksum is wrong.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let body = bytes.get(HEADER_BYTES..META_BYTES)?;
        let is_whole = u32_at(body, 0)? == MAGIC
            && u32_at(body, 4)? == VERSION
            && u64_at(body, 56)? == fnv_1a(&body[..56]);
        is_whole.then_some(Self {
            page_bytes: u32_at(body, 8)?,
            root: u64_at(body, 16)?,
            freelist: u64_at(body, 32)?,
            pages: u64_at(body, 40)?,
            transaction: u64_at(body, 48)?,
        })
    }
}

fn fnv_1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    let part = bytes.get(at..)?.first_chunk()?;
    Some(u16::from_le_bytes(*part))
}

/// Reads the number at offset `at`; `None` if `bytes` is too short.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let part = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*part))
}

/// Reads the number at offset `at`; `None` if `bytes` is too short.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let part = bytes.get(at..)?.first_chunk()?;
    Some(u64::from_le_bytes(*part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_headers_and_meta_pages_round_trip() {
        let head = PageHeader {
            page: 7,
            kind: LEAF,
            count: u16::MAX,
            overflow: 3,
        };
        assert_eq!(PageHeader::decode(&head.encode()), Some(head));
        assert_eq!(PageHeader::decode(&head.encode()[..15]), None);
        let meta = Meta {
            page_bytes: 4096,
            root: 9,
            freelist: 2,
            pages: 10,
            transaction: 5,
        };
        let bytes = meta.encode(1);
        assert_eq!(Meta::decode(&bytes), Some(meta));
        for at in HEADER_BYTES..META_BYTES {
            let mut damaged = bytes;
            damaged[at] ^= 1;
            assert_eq!(Meta::decode(&damaged), None, "byte {at}");
        }
    }

    #[test]
    fn the_checksum_is_fnv_1a() {
        assert_eq!(fnv_1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv_1a(b"a"), 0xaf63_dc4c_8601_ec8c);
    }
}
