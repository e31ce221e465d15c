//! Keeps the keys of a large revision out of memory.

use prost::Message;
use std::{
    collections::HashMap,
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{BufReader, BufWriter, Read as _, Write as _},
    marker::PhantomData,
};
use sternpost_process::scratch::Scratch;

/// Messages in a private temporary file, each after its length.
pub struct Spool<M> {
    file: BufWriter<File>,
    end: u64,
    reader: BufReader<File>,
    /// The position of `reader`.
    read: u64,
    _dir: Scratch,
    _message: PhantomData<M>,
}

impl<M: Message + Default> Spool<M> {
    /// Creates an empty file.
    pub fn new() -> anyhow::Result<Self> {
        let dir = Scratch::new()?;
        let path = dir.path().join("keys");
        Ok(Self {
            file: BufWriter::new(File::create_new(&path)?),
            end: 0,
            reader: BufReader::new(File::open(&path)?),
            read: 0,
            _dir: dir,
            _message: PhantomData,
        })
    }

    /// Appends a message, and returns its position.
    pub fn push(&mut self, message: &M) -> anyhow::Result<u64> {
        let (position, bytes) = (self.end, message.encode_to_vec());
        let length = (bytes.len() as u64).to_le_bytes();
        let written = self.file.write_all(&length);
        written.and(self.file.write_all(&bytes)).map_err(full)?;
        self.end += (length.len() + bytes.len()) as u64;
        Ok(position)
    }

    /// Reads the message at a position, and moves the position to the next one.
    pub fn read(&mut self, position: &mut u64) -> anyhow::Result<Option<M>> {
        if *position == self.end {
            return Ok(None);
        }
        self.file.flush().map_err(full)?;
        // A relative seek keeps the buffer, so consecutive messages share a system call.
        let offset = position.cast_signed() - self.read.cast_signed();
        self.reader.seek_relative(offset)?;
        let mut length = [0; 8];
        self.reader.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::try_from(u64::from_le_bytes(length))?];
        self.reader.read_exact(&mut bytes)?;
        *position += (length.len() + bytes.len()) as u64;
        self.read = *position;
        Ok(Some(M::decode(&bytes[..])?))
    }
}

fn full(error: std::io::Error) -> anyhow::Error {
    anyhow::anyhow!("can't keep the keys ({error}): set TMPDIR to a directory with more space")
}

/// A map whose size doesn't depend on the length of the keys: it keeps a 128-bit hash of each.
#[derive(Default)]
pub struct ByKey<V> {
    hashers: [RandomState; 2],
    values: HashMap<[u64; 2], V>,
}

impl<V: Copy> ByKey<V> {
    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.each_ref().map(|it| it.hash_one(key))
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<V> {
        self.values.get(&self.hash(key)).copied()
    }

    /// Sets or removes the value of a key.
    pub fn set(&mut self, key: &[u8], value: Option<V>) {
        match value {
            Some(value) => self.values.insert(self.hash(key), value),
            None => self.values.remove(&self.hash(key)),
        };
    }
}
