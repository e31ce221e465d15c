//! Encodes a profile as pprof's `profile.proto`. Only the fields in use are declared. Names are
//! indexes into the string table, and IDs must not be 0.

use super::{
    PERIOD,
    images::{CodeMapping, Images},
    stacks::Stacks,
};
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

#[derive(Message)]
pub struct Profile {
    #[prost(message, repeated, tag = "1")]
    pub sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    pub locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    pub functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    pub strings: Vec<String>,
    #[prost(uint64, tag = "9")]
    pub time_nanos: u64,
    #[prost(uint64, tag = "10")]
    pub duration_nanos: u64,
    #[prost(message, optional, tag = "11")]
    pub period_type: Option<ValueType>,
    #[prost(uint64, tag = "12")]
    pub period: u64,
}

#[derive(Message)]
pub struct ValueType {
    #[prost(uint64, tag = "1")]
    pub name: u64,
    #[prost(uint64, tag = "2")]
    pub unit: u64,
}

#[derive(Message)]
pub struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    pub location_ids: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub values: Vec<u64>,
    #[prost(message, optional, tag = "3")]
    pub label: Option<Label>,
}

#[derive(Message)]
pub struct Label {
    #[prost(uint64, tag = "1")]
    pub key: u64,
    #[prost(uint64, tag = "2")]
    pub text: u64,
}

#[derive(Message)]
pub struct Mapping {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub memory_start: u64,
    #[prost(uint64, tag = "3")]
    pub memory_limit: u64,
    #[prost(uint64, tag = "4")]
    pub file_offset: u64,
    #[prost(uint64, tag = "5")]
    pub filename: u64,
    #[prost(bool, tag = "7")]
    pub has_functions: bool,
}

#[derive(Message)]
pub struct Location {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub mapping_id: u64,
    #[prost(uint64, tag = "3")]
    pub address: u64,
    #[prost(message, optional, tag = "4")]
    pub line: Option<Line>,
}

#[derive(Message)]
pub struct Line {
    #[prost(uint64, tag = "1")]
    pub function_id: u64,
}

#[derive(Message)]
pub struct Function {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub name: u64,
    #[prost(uint64, tag = "3")]
    pub system_name: u64,
}

impl Profile {
    pub fn new(stacks: &Stacks, images: &Images, started: SystemTime, took: Duration) -> Self {
        let mut builder = Builder::default();
        // The format reserves index 0 for the empty string.
        builder.string("");
        let addresses = stacks.periods.keys().flat_map(|(_, stack)| stack);
        let addresses = addresses.copied().collect();
        for mapping in &images.mappings {
            builder.add_mapping(mapping, &addresses);
        }
        for ((thread, stack), periods) in &stacks.periods {
            builder.add_sample(thread, stack, *periods);
        }
        if stacks.lost > 0 {
            builder.add_location(0, 0, Some("[lost samples]"));
            builder.add_sample("", &[0], stacks.lost);
        }
        Self {
            sample_types: vec![
                builder.value_type("samples", "count"),
                builder.value_type("cpu", "nanoseconds"),
            ],
            period_type: Some(builder.value_type("cpu", "nanoseconds")),
            period: nanos(PERIOD),
            time_nanos: started.duration_since(UNIX_EPOCH).map_or(0, nanos),
            duration_nanos: nanos(took),
            ..builder.profile
        }
    }

    pub fn compress(&self) -> io::Result<Vec<u8>> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.encode_to_vec())?;
        encoder.finish()
    }
}

#[derive(Default)]
struct Builder {
    profile: Profile,
    string_indexes: BTreeMap<String, u64>,
    /// By address.
    location_ids: BTreeMap<u64, u64>,
    /// By the index of the mangled name.
    function_ids: BTreeMap<u64, u64>,
}

impl Builder {
    fn add_mapping(&mut self, mapping: &CodeMapping, addresses: &BTreeSet<u64>) {
        let id = self.profile.mappings.len() as u64 + 1;
        let filename = self.string(&mapping.path);
        self.profile.mappings.push(Mapping {
            id,
            memory_start: mapping.addresses.start,
            memory_limit: mapping.addresses.end,
            file_offset: mapping.file_offset,
            filename,
            // Otherwise pprof would ask the server for the missing names.
            has_functions: true,
        });
        let symbols = mapping.symbols(addresses).unwrap_or_default();
        for address in addresses.range(mapping.addresses.clone()) {
            self.add_location(id, *address, symbols.get(address).map(String::as_str));
        }
    }

    fn add_location(&mut self, mapping_id: u64, address: u64, symbol: Option<&str>) {
        let id = self.profile.locations.len() as u64 + 1;
        let line = symbol.map(|symbol| Line {
            function_id: self.function(symbol),
        });
        self.profile.locations.push(Location {
            id,
            mapping_id,
            address,
            line,
        });
        self.location_ids.insert(address, id);
    }

    fn add_sample(&mut self, thread: &str, stack: &[u64], periods: u64) {
        let label = (!thread.is_empty()).then(|| Label {
            key: self.string("thread"),
            text: self.string(thread),
        });
        self.profile.samples.push(Sample {
            location_ids: stack
                .iter()
                .map(|address| self.location_ids[address])
                .collect(),
            values: vec![periods, periods.saturating_mul(nanos(PERIOD))],
            label,
        });
    }

    /// The names of C++ stay mangled; pprof demangles them.
    fn function(&mut self, symbol: &str) -> u64 {
        let name = self.string(&format!("{:#}", rustc_demangle::demangle(symbol)));
        let system_name = self.string(symbol);
        *self.function_ids.entry(system_name).or_insert_with(|| {
            let id = self.profile.functions.len() as u64 + 1;
            self.profile.functions.push(Function {
                id,
                name,
                system_name,
            });
            id
        })
    }

    fn value_type(&mut self, name: &str, unit: &str) -> ValueType {
        ValueType {
            name: self.string(name),
            unit: self.string(unit),
        }
    }

    fn string(&mut self, text: &str) -> u64 {
        *self
            .string_indexes
            .entry(text.to_owned())
            .or_insert_with(|| {
                self.profile.strings.push(text.to_owned());
                self.profile.strings.len() as u64 - 1
            })
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
