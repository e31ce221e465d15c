//! The names by which `sternpost top` shows clients, and by which `sternpost limit` selects them.

use std::{fmt, net::IpAddr, sync::Arc};

/// Everything that is known about the client of a call.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// The user, while authentication is enabled.
    pub user: Option<Arc<str>>,
    /// The common name of the client's certificate.
    pub certificate: Option<Arc<str>>,
    /// `None` for a Unix socket.
    pub address: Option<IpAddr>,
}

/// One name of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClientName {
    /// `user:NAME`.
    User(Arc<str>),
    /// `cert:NAME`.
    Certificate(Arc<str>),
    /// An IP address, or `unix`.
    Address(Option<IpAddr>),
}

impl Caller {
    /// The user, or else the certificate, or else the address.
    pub fn name(&self) -> ClientName {
        let certificate = self.certificate.clone().filter(|name| !name.is_empty());
        let user = self.user.clone().map(ClientName::User);
        user.or(certificate.map(ClientName::Certificate))
            .unwrap_or_else(|| self.address())
    }

    /// The address as a name.
    pub fn address(&self) -> ClientName {
        ClientName::Address(self.address.map(|it| it.to_canonical()))
    }

    /// Whether this is one of the caller's names.
    pub fn has_name(&self, name: &ClientName) -> bool {
        match name {
            ClientName::User(user) => self.user.as_ref() == Some(user),
            ClientName::Certificate(name) => self.certificate.as_ref() == Some(name),
            ClientName::Address(_) => *name == self.address(),
        }
    }
}

impl ClientName {
    /// The reverse of `to_string`.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once(':') {
            Some(("user", name)) if !name.is_empty() => Self::User(name.into()),
            Some(("cert", name)) if !name.is_empty() => Self::Certificate(name.into()),
            _ if text == "unix" => Self::Address(None),
            _ => Self::Address(Some(text.parse::<IpAddr>().ok()?.to_canonical())),
        })
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user:{name}"),
            Self::Certificate(name) => write!(f, "cert:{name}"),
            Self::Address(Some(address)) => address.fmt(f),
            Self::Address(None) => f.write_str("unix"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_has_each_of_its_names() {
        let caller = Caller {
            user: Some("a:b".into()),
            certificate: Some("api".into()),
            address: "::ffff:10.0.0.7".parse().ok(),
        };
        assert_eq!(caller.name().to_string(), "user:a:b");
        for (text, expected) in [
            ("user:a:b", Some(true)),
            ("cert:api", Some(true)),
            ("10.0.0.7", Some(true)),
            ("user:api", Some(false)),
            ("unix", Some(false)),
            ("::1", Some(false)),
            ("user:", None),
            ("10.0.0.7:2379", None),
        ] {
            let found = ClientName::parse(text).map(|name| caller.has_name(&name));
            assert_eq!(found, expected, "{text}");
        }
    }
}
