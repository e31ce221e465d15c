//! Converts between JSON and protobuf's wire format, without an intermediate message.
//!
//! The behaviour matches Go's `protojson`, which etcd's gateway uses. This crate accepts the same
//! input, ignores the same parts of it, and returns the same messages for invalid fields.
//!
//! A request goes through `scan` (finds the end of a value and checks the syntax), `lexer` (splits
//! it into tokens) and `parse` (encodes it as protobuf). `print` converts responses to JSON.

mod go;
mod lexer;
mod number;
mod parse;
mod pieces;
mod print;
mod scan;
mod schema;

pub use go::JsonError;
pub use parse::parse;
pub use pieces::BufferQueue;
pub use print::{Escapes, Printer, put_text};
pub use scan::{ScanResult, Scanner};
pub use schema::*;
