//! Encodes messages, callers and errors. `repeated` carries frequent calls on one stream.

pub(super) mod caller;
pub(super) mod codec;
pub(super) mod errors;
pub(super) mod repeated;
