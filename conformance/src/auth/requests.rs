//! Reads `testdata/auth-requests.txt`, which has requests for every RPC method.

use crate::methods::{self, Method};
use serde_json::Value;

/// A line of the file.
#[derive(Clone, Debug)]
pub struct Row {
    /// The RPC method.
    pub method: Method,
    /// The message as JSON, for [`methods::message`].
    pub text: Value,
    /// The line itself, for error messages.
    pub line: String,
}

/// Parses the file. `$PEER` in a request is replaced by `peer_url`.
///
/// # Panics
/// When a line is invalid, or a method has no request.
#[must_use]
pub fn read(peer_url: &str) -> Vec<Row> {
    let methods = methods::all();
    let table = include_str!("../../testdata/auth-requests.txt");
    let lines = table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rows = lines.map(|line| {
        let (name, text) = line.split_once(' ').expect("a method, then a message");
        let method = methods.iter().find(|method| method.short() == name);
        let text = serde_json::from_str(&text.replace("$PEER", peer_url));
        Row {
            method: method.unwrap_or_else(|| panic!("no method {name}")).clone(),
            text: text.unwrap_or_else(|error| panic!("{line}: {error}")),
            line: line.to_owned(),
        }
    });
    let rows: Vec<Row> = rows.collect();
    for method in methods {
        let has_one = rows.iter().any(|row| row.method == method);
        assert!(
            has_one,
            "testdata/auth-requests.txt has nothing for {}",
            method.short()
        );
    }
    rows
}
