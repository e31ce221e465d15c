//! Configures the S3 client from flags, environment variables and AWS's credentials file, in this
//! order of precedence.

use crate::credentials::{self, Provider, variable};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use std::{collections::BTreeMap, fs, io};

/// Settings that override the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// The URL of a server other than Amazon's. Without a scheme, HTTPS is used.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
}

/// Creates the client of a bucket.
pub fn open(bucket: &str, options: &S3Options) -> Result<AmazonS3, String> {
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    if let Err(missing) = credentials::check(Provider::S3, |name| variable(name).is_some()) {
        let mut keys = read_profile()?;
        let pair = keys.remove("aws_access_key_id");
        let (id, secret) = pair
            .zip(keys.remove("aws_secret_access_key"))
            .ok_or(missing)?;
        builder = builder
            .with_access_key_id(id)
            .with_secret_access_key(secret);
        if let Some(token) = keys.remove("aws_session_token") {
            builder = builder.with_token(token);
        }
    }
    if let Some(region) = &options.region {
        builder = builder.with_region(region);
    }
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = options.endpoint.clone();
    if let Some(mut endpoint) = endpoint.or_else(|| names.into_iter().find_map(variable)) {
        if !endpoint.contains("://") {
            endpoint.insert_str(0, "https://");
        }
        // An endpoint such as `http://minio:9000` implicitly allows plain HTTP.
        if endpoint.starts_with("http://") {
            builder = builder.with_allow_http(true);
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    builder.build().map_err(|error| error.to_string())
}

/// Reads the selected profile from the credentials file. The result is empty if there is no such
/// file.
fn read_profile() -> Result<BTreeMap<String, String>, String> {
    let usual = || variable("HOME").map(|home| format!("{home}/.aws/credentials"));
    let Some(path) = variable("AWS_SHARED_CREDENTIALS_FILE").or_else(usual) else {
        return Ok(BTreeMap::new());
    };
    let name = variable("AWS_PROFILE");
    match fs::read_to_string(&path) {
        Ok(text) => Ok(profile(&text, name.as_deref().unwrap_or("default"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(format!("{path}: {error}")),
    }
}

fn profile(text: &str, name: &str) -> BTreeMap<String, String> {
    let is_heading = |line: &str| {
        let heading = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        heading.is_some_and(|(heading, _)| heading.trim() == name)
    };
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    lines
        .skip_while(|line| !is_heading(line))
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| (key.trim().to_lowercase(), value.trim().to_owned()))
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_as_editors_save_it() {
        let text = "\u{feff}[default]\r\naws_access_key_id=a\r\n\r\n[ etcd ] # backups\r\n\
                    AWS_ACCESS_KEY_ID = b= \r\n# aws_access_key_id = c\r\n";
        assert_eq!(profile(text, "default")["aws_access_key_id"], "a");
        assert_eq!(profile(text, "etcd")["aws_access_key_id"], "b=");
        assert!(profile(text, "other").is_empty());
    }
}
