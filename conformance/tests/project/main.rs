//! Checks of the repository itself. They start no server.

mod planted;
mod release;
mod setup;
mod skips;
mod tidy;
