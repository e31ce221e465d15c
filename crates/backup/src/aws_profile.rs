//! A profile in AWS's files `credentials` and `config`.

use crate::environment::{check_line, variable};
use anyhow::{anyhow, bail};
use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};
use std::{path::Path, sync::Arc};
use sternpost_text::ini::{self, Section, Sections};

/// The profile that `AWS_PROFILE` selects. Its keys are read for each request, so they can be
/// rotated without a restart.
#[derive(Debug)]
pub struct Profile {
    name: String,
    credentials_file: String,
    config_file: String,
}

/// What a profile says about the object store.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProfileSettings {
    pub region: Option<String>,
    pub ca_bundle: Option<String>,
    pub endpoint: Option<String>,
}

impl Profile {
    pub fn selected() -> Self {
        let home = variable("HOME").unwrap_or_default();
        let file = |name, usual| variable(name).unwrap_or_else(|| format!("{home}/.aws/{usual}"));
        Self {
            name: variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned()),
            credentials_file: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            config_file: file("AWS_CONFIG_FILE", "config"),
        }
    }

    /// Reads the settings. The credentials file takes precedence.
    pub fn settings(&self) -> anyhow::Result<ProfileSettings> {
        let (config, credentials) = (read(&self.config_file)?, read(&self.credentials_file)?);
        let sections = [
            config.get(&self.name),
            config.get(&format!("profile {}", self.name)),
            credentials.get(&self.name),
        ];
        if self.name != "default" && sections.iter().all(Option::is_none) {
            bail!(
                "AWS_PROFILE: neither {} nor {} has the profile {:?}: correct the name",
                self.config_file,
                self.credentials_file,
                self.name
            );
        }
        let mut profile: Section = sections.into_iter().flat_map(values).collect();
        Ok(ProfileSettings {
            endpoint: self.endpoint(&profile, &config)?,
            region: profile.remove("region"),
            ca_bundle: profile.remove("ca_bundle"),
        })
    }

    /// An `endpoint_url` below `s3` takes precedence over the one for all services.
    fn endpoint(&self, profile: &Section, config: &Sections) -> anyhow::Result<Option<String>> {
        let ignores = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS");
        let ignores = ignores
            .as_ref()
            .or(profile.get("ignore_configured_endpoint_urls"));
        if ignores.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
        let place = format!("the profile {:?} in {}", self.name, self.config_file);
        let mut s3 = profile.get("s3");
        if let Some(name) = profile.get("services") {
            let Some(services) = config.get(&format!("services {name}")) else {
                bail!("{place} names the section [services {name}], which is missing: add it");
            };
            s3 = services.get("s3").or(s3);
        }
        let nested = ini::sections(&format!("[s3]\n{}", s3.map_or("", String::as_str)));
        let nested = nested.map_err(|_| {
            anyhow!("{place} has invalid settings below `s3`: write each once, as `key = value`")
        })?;
        let url = values(nested.get("s3")).remove("endpoint_url");
        Ok(url.or_else(|| profile.get("endpoint_url").cloned()))
    }

    /// Reads the current keys.
    pub fn keys(&self) -> anyhow::Result<AwsCredential> {
        let place = format!("the profile {:?} in {}", self.name, self.credentials_file);
        let mut keys = values(read(&self.credentials_file)?.get(&self.name));
        let token = keys.remove("aws_session_token");
        let mut required = |key: &str| {
            keys.remove(key)
                .ok_or_else(|| anyhow!("{place} is missing or has no {key}"))
        };
        let key_id = required("aws_access_key_id")?;
        let secret_key = required("aws_secret_access_key")?;
        for value in token.iter().chain([&key_id, &secret_key]) {
            check_line(&place, value)?;
        }
        Ok(AwsCredential {
            key_id,
            secret_key,
            token,
        })
    }
}

#[async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let keys = self.keys().map(Arc::new);
        keys.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: error.to_string().into(),
        })
    }
}

/// The sections of a file. A file that doesn't exist has none.
fn read(file: &str) -> anyhow::Result<Sections> {
    if !Path::new(file).exists() {
        return Ok(Sections::new());
    }
    let text = sternpost_text::read_file(file).map_err(|error| anyhow!("{file}: {error}"))?;
    ini::sections(&text).map_err(|error| anyhow!("{file}: {error}"))
}

/// The values of a section that are not empty.
fn values(section: Option<&Section>) -> Section {
    let mut values = section.cloned().unwrap_or_default();
    values.retain(|_, value| !value.is_empty());
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The profile `etcd`, with files in `dir`.
    fn profile(dir: &Path, config: &str, credentials: &str) -> Profile {
        let file = |name: &str, text: &str| {
            std::fs::write(dir.join(name), text).unwrap();
            dir.join(name).display().to_string()
        };
        Profile {
            name: "etcd".to_owned(),
            config_file: file("config", config),
            credentials_file: file("credentials", credentials),
        }
    }

    #[test]
    fn a_profile_is_read_as_editors_save_it() {
        let dir = tempfile::tempdir().unwrap();
        let credentials = "\u{feff}[default]\r\naws_access_key_id=a\r\n\r\n[etcd]\r\n\
                           aws_access_key_id = b= \r\naws_secret_access_key = c";
        let config = "\u{feff}[profile \"etcd\"]\r\nregion: r\r\nsts =\r\n  region = other";
        let profile = profile(dir.path(), config, credentials);
        let keys = profile.keys().unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key), ("b=", "c"));
        assert_eq!(profile.settings().unwrap().region.unwrap(), "r");
    }

    #[test]
    fn a_profile_that_occurs_twice_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let keys = "[etcd]\naws_access_key_id = a\naws_secret_access_key = b\n";
        let refused = profile(dir.path(), "", &keys.repeat(2)).keys().unwrap_err();
        assert!(refused.to_string().contains("credentials: line 4 repeats"));
    }

    #[test]
    fn the_most_specific_endpoint_applies() {
        let dir = tempfile::tempdir().unwrap();
        let endpoint = |more: &str| {
            let config = format!("[profile etcd]\nendpoint_url = all\n{more}");
            let settings = profile(dir.path(), &config, "").settings();
            settings.map(|settings| settings.endpoint)
        };
        for (more, expected) in [
            ("", Some("all")),
            ("s3 =\n  addressing_style = path", Some("all")),
            ("s3 =\n  endpoint_url = own", Some("own")),
            (
                "services = s\n[services s]\ns3 =\n  endpoint_url = own",
                Some("own"),
            ),
            ("ignore_configured_endpoint_urls = true", None),
        ] {
            assert_eq!(endpoint(more).unwrap().as_deref(), expected, "{more}");
        }
        let refused = endpoint("services = typo").unwrap_err().to_string();
        assert!(refused.contains("[services typo]"), "{refused}");
    }
}
