//! A B+tree node under construction.

use crate::format::{ELEMENT_BYTES, LEAF};

/// A leaf or a branch.
#[derive(Default)]
pub(super) struct Node {
    elements: Vec<Element>,
    /// Keys and values, concatenated.
    data: Vec<u8>,
}

struct Element {
    /// In a leaf, the flags; in a branch, the child page.
    number: u64,
    key_bytes: u32,
    value_bytes: u32,
}

impl Node {
    /// Returns the number of elements.
    pub(super) fn len(&self) -> usize {
        self.elements.len()
    }

    /// The encoded size without the page header.
    pub(super) fn bytes(&self) -> usize {
        self.elements.len() * ELEMENT_BYTES + self.data.len()
    }

    /// Adds an element. The caller has checked the lengths.
    pub(super) fn push(&mut self, number: u64, key: &[u8], value: &[u8]) {
        self.elements.push(Element {
            number,
            key_bytes: key.len() as u32,
            value_bytes: value.len() as u32,
        });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    /// Removes all elements, and keeps their memory for the next node.
    pub(super) fn clear(&mut self) {
        self.elements.clear();
        self.data.clear();
    }

    /// Moves the last child of a branch to a new branch.
    pub(super) fn split_off_last(&mut self) -> Self {
        let last = self.elements.pop().expect("the branch is not empty");
        let key = self.data.len() - last.key_bytes as usize;
        Self {
            elements: vec![last],
            data: self.data.split_off(key),
        }
    }

    /// Returns the first key; empty if there is no element.
    pub(super) fn first_key(&self) -> &[u8] {
        let bytes = self.elements.first().map_or(0, |first| first.key_bytes);
        &self.data[..bytes as usize]
    }

    /// Appends the encoded elements, keys and values to `out`.
    pub(super) fn encode(&self, kind: u16, out: &mut Vec<u8>) {
        let mut before = 0;
        for (at, element) in self.elements.iter().enumerate() {
            // The offset of the key is relative to its element.
            let offset = (self.elements.len() - at) * ELEMENT_BYTES + before;
            let offset = (offset as u32).to_le_bytes();
            if kind == LEAF {
                out.extend_from_slice(&(element.number as u32).to_le_bytes());
                out.extend_from_slice(&offset);
                out.extend_from_slice(&element.key_bytes.to_le_bytes());
                out.extend_from_slice(&element.value_bytes.to_le_bytes());
            } else {
                out.extend_from_slice(&offset);
                out.extend_from_slice(&element.key_bytes.to_le_bytes());
                out.extend_from_slice(&element.number.to_le_bytes());
            }
            before += element.key_bytes as usize + element.value_bytes as usize;
        }
        out.extend_from_slice(&self.data);
    }
}
