//! Checks of the repository itself. They start no server.

mod planted;
mod skips;
mod tidy;
