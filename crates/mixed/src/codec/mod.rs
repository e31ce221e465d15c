//! etcd's encodings. Nothing here waits.

pub(crate) mod appends;
pub(crate) mod change;
pub(crate) mod entry;
pub(crate) mod frame;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
pub(crate) mod members;
mod request;
#[cfg(test)]
mod tests;
