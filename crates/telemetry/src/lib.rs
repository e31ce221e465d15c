//! Shows where a member spends its time: [`traces`] for single calls, and a CPU [`profile`] for the
//! whole process. Both are process-wide, like the log, and idle unless a flag enables them.

pub mod profile;
pub mod traces;
