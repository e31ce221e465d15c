//! Reads the environment variables that configure an object store.
//!
//! `object_store` panics if it can't put a value into a header or a URL, so values are checked
//! first. Errors name the variable and never quote its value.

use anyhow::anyhow;
use std::str::FromStr;

/// Suffixes of the variables that hold JSON or PEM.
const MULTILINE: [&str; 2] = ["_SERVICE_ACCOUNT_KEY", "_CA_CERTIFICATE"];
/// The variables that hold the URL of a token service, or of a store other than S3.
const URLS: [&str; 8] = [
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_ENDPOINT_URL_STS",
    "AWS_METADATA_ENDPOINT",
    "AZURE_AUTHORITY_HOST",
    "AZURE_ENDPOINT",
    "AZURE_MSI_ENDPOINT",
    "AZURE_STORAGE_ENDPOINT",
    "GOOGLE_BASE_URL",
];

/// The value of a variable, unless it is empty. Surrounding whitespace is dropped, because a secret
/// made by `echo KEY | base64` ends with a newline.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// The variables that start with `prefix` and name a configuration key of a provider.
pub fn settings<Key: FromStr>(prefix: &str) -> anyhow::Result<Vec<(Key, String)>> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let mut settings = Vec::new();
    for name in names.filter(|name| name.starts_with(prefix)) {
        let (Ok(key), Some(value)) = (name.to_lowercase().parse(), variable(&name)) else {
            continue;
        };
        if URLS.contains(&name.as_str()) {
            check_url(&name, &value)?;
        } else if !MULTILINE.iter().any(|suffix| name.ends_with(suffix)) {
            check_line(&name, &value)?;
        }
        settings.push((key, value));
    }
    Ok(settings)
}

/// Fails unless `value` can be sent in a header.
pub fn check_line(name: &str, value: &str) -> anyhow::Result<()> {
    if value.contains(char::is_control) {
        Err(anyhow!(
            "{name} contains a line break or another control character: remove it"
        ))
    } else {
        Ok(())
    }
}

/// Fails unless both URL parsers that `object_store` uses accept `url`.
pub fn check_url(name: &str, url: &str) -> anyhow::Result<()> {
    let has_host = url::Url::parse(url).is_ok_and(|url| url.has_host());
    if has_host && url.parse::<http::Uri>().is_ok() {
        Ok(())
    } else {
        Err(anyhow!(
            "{name} does not make a valid URL: check it for spaces, quotes and typos"
        ))
    }
}
