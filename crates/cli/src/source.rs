//! Flags for connecting to a running cluster, with etcdctl's names and environment variables.

use anyhow::{anyhow, bail};
use clap::Args;
use std::{
    env,
    ffi::OsStr,
    fmt::Display,
    path::{Path, PathBuf},
};
use sternpost_migrate::{Login, SourceOptions};
use sternpost_process::logging::redact_address;
use sternpost_text::TextError;
use sternpost_tls::ClientFiles;

/// Credentials for a running cluster.
#[derive(Args, Clone, Debug, Default)]
pub struct SourceFlags {
    /// CA bundle for the cluster's certificate
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    cacert: Option<PathBuf>,
    /// Client certificate; requires --key
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    key: Option<PathBuf>,
    /// Don't verify the cluster's certificate: for tests only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", value_parser = boolean)]
    insecure_skip_tls_verify: Option<bool>,
    /// User as NAME or NAME:PASSWORD; all but `history` and `undo` need the role root
    #[arg(long)]
    user: Option<String>,
    /// Password of the user; prefer the variable ETCDCTL_PASSWORD, which `ps` does not show
    #[arg(long)]
    password: Option<String>,
}

impl SourceFlags {
    /// Builds the connection options for the comma-separated `endpoints`. `flag` is the name of the
    /// flag that supplied them, for use in error messages.
    pub fn options(&self, flag: &str, endpoints: &str) -> anyhow::Result<SourceOptions> {
        let (tls, is_tls) = self.tls()?;
        let urls = urls(flag, endpoints, is_tls)?;
        Ok(SourceOptions {
            login: self.login(&urls)?,
            urls,
            tls,
        })
    }

    /// The TLS options, and whether any of them is set.
    pub fn tls(&self) -> anyhow::Result<(ClientFiles, bool)> {
        let tls = ClientFiles {
            authorities: given(&self.cacert, "ETCDCTL_CACERT"),
            client_cert: match (
                given(&self.cert, "ETCDCTL_CERT"),
                given(&self.key, "ETCDCTL_KEY"),
            ) {
                (Some(cert), Some(key)) => Some([cert, key]),
                (None, None) => None,
                _ => bail!("--cert and --key must be used together"),
            },
            skip_verify: parsed(
                self.insecure_skip_tls_verify,
                "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
                boolean,
            )?
            .unwrap_or(false),
        };
        let is_tls = tls.authorities.is_some() || tls.client_cert.is_some() || tls.skip_verify;
        Ok((tls, is_tls))
    }

    /// The user and the password for `urls`. In a server's environment, such as its pod, the default
    /// is `root` with the password in the server's file.
    pub fn login(&self, urls: &[String]) -> anyhow::Result<Option<Login>> {
        let user = given(&self.user, "ETCDCTL_USER");
        match given::<PathBuf>(&None, "ETCD_STERNPOST_ROOT_PASSWORD_FILE") {
            // A client certificate can name a user too.
            Some(file) if user.is_none() && given(&self.cert, "ETCDCTL_CERT").is_none() => {
                local_root(&file, urls)
            }
            _ => login(user, given(&self.password, "ETCDCTL_PASSWORD")),
        }
    }
}

/// Like [`given`], for a value that has to be parsed.
pub fn parsed<T, E: Display>(
    flag: Option<T>,
    variable: &str,
    parse: fn(&str) -> Result<T, E>,
) -> anyhow::Result<Option<T>> {
    match (flag, given::<String>(&None, variable)) {
        (None, Some(text)) => parse(&text)
            .map(Some)
            .map_err(|why| anyhow!("{variable}: {why}")),
        (flag, _) => Ok(flag),
    }
}

/// Parses a boolean by Go's rules.
pub fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("it must be true or false"),
    }
}

/// Returns the flag's value or, if the flag isn't set, the environment variable's value. Returns
/// `None` if the chosen value is empty.
pub fn given<T: Clone + From<String> + AsRef<OsStr>>(
    flag: &Option<T>,
    variable: &str,
) -> Option<T> {
    let value = flag.clone();
    let value = value.or_else(|| env::var(variable).ok().map(T::from));
    value.filter(|value| !value.as_ref().is_empty())
}

/// Parses endpoints with or without a scheme, as etcdctl does.
pub fn urls(flag: &str, endpoints: &str, is_tls: bool) -> anyhow::Result<Vec<String>> {
    let scheme = if is_tls { "https" } else { "http" };
    let urls = endpoints.split(',').map(str::trim).map(|endpoint| {
        let endpoint = without_user(endpoint);
        let url = if endpoint.contains("://") {
            endpoint.to_owned()
        } else {
            format!("{scheme}://{endpoint}")
        };
        let rest = url
            .strip_prefix("http://")
            .or_else(|| url.strip_prefix("https://"));
        let port = rest.and_then(|rest| rest.trim_end_matches('/').rsplit_once(':'));
        match port {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(url),
            _ => Err(anyhow!(
                "{flag}: {:?} is not an endpoint such as 10.0.0.1:2379",
                redact_address(&endpoint)
            )),
        }
    });
    urls.collect()
}

/// Removes the user name and password from an endpoint, because error messages quote endpoints.
pub fn without_user(endpoint: &str) -> String {
    match endpoint.rsplit_once('@') {
        Some((before, host)) => match before.split_once("://") {
            Some((scheme, _)) => format!("{scheme}://{host}"),
            None => host.to_owned(),
        },
        None => endpoint.to_owned(),
    }
}

fn login(user: Option<String>, password: Option<String>) -> anyhow::Result<Option<Login>> {
    let Some(user) = user else {
        return Ok(None);
    };
    if let Some(password) = password {
        return Ok(Some(Login {
            name: user,
            password,
        }));
    }
    let Some((name, password)) = user.split_once(':') else {
        bail!("--user needs --password, or ETCDCTL_PASSWORD");
    };
    Ok(Some(Login {
        name: name.to_owned(),
        password: password.to_owned(),
    }))
}

/// Logs in with the server's password file, unless a URL names another host.
fn local_root(file: &Path, urls: &[String]) -> anyhow::Result<Option<Login>> {
    if !urls.iter().all(|url| is_local(url)) {
        return Ok(None);
    }
    match sternpost_text::read_line(file) {
        Ok(password) => Ok(Some(Login {
            name: "root".to_owned(),
            password,
        })),
        // The file may be readable only for the server's account.
        Err(TextError::Io(_)) => Ok(None),
        Err(error) => Err(anyhow!("{}: {error}", file.display())),
    }
}

fn is_local(url: &str) -> bool {
    let address = url
        .split_once("://")
        .and_then(|(_, it)| it.rsplit_once(':'));
    matches!(address, Some(("127.0.0.1" | "[::1]" | "localhost", _)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    fn options(endpoints: &str, flags: &str) -> anyhow::Result<SourceOptions> {
        let command = SourceFlags::augment_args(clap::Command::new("x").no_binary_name(true));
        let matches = command.get_matches_from(flags.split_whitespace());
        let flags = SourceFlags::from_arg_matches(&matches).unwrap();
        flags.options("--endpoints", endpoints)
    }

    #[test]
    fn endpoints_are_spelled_as_for_etcdctl() {
        for (endpoints, flags, urls) in [
            ("a:1,http://b:2", "", ["http://a:1", "http://b:2"]),
            ("a:1,b:2", "--cacert x", ["https://a:1", "https://b:2"]),
            ("http://u:pw@a:1,u:pw@b:2", "", ["http://a:1", "http://b:2"]),
        ] {
            assert_eq!(options(endpoints, flags).unwrap().urls, urls);
        }
        for wrong in ["a", "a:b", "ftp://a:1", "a:1,"] {
            let refused = options(wrong, "").err().unwrap().to_string();
            assert!(refused.contains("not an endpoint"), "{refused}");
        }
    }

    #[test]
    fn the_servers_password_is_only_for_its_own_host() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}secret\r\n").unwrap();
        for (endpoints, expected) in [
            ("127.0.0.1:2379,https://localhost:1", Some("secret")),
            ("127.0.0.1:2379,other:2379", None),
            ("localhost.example:2379", None),
        ] {
            let urls = urls("--endpoints", endpoints, false).unwrap();
            let password = local_root(file.path(), &urls)
                .unwrap()
                .map(|it| it.password);
            assert_eq!(password.as_deref(), expected, "{endpoints}");
        }
    }

    #[test]
    fn incomplete_credentials_are_refused() {
        for (flags, why) in [
            ("--cert x", "--cert and --key"),
            ("--user root", "--password"),
        ] {
            let refused = options("a:1", flags).err().unwrap().to_string();
            assert!(refused.contains(why), "{refused}");
        }
        let options = options("a:1", "--user root:se:cret").unwrap();
        assert_eq!(options.login.unwrap().password, "se:cret");
    }
}
