//! Makes rustls accept the server names that etcd accepts but rustls would reject.

pub mod filter;
pub mod hello;
pub mod unmask;
