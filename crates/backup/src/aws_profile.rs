//! A profile in AWS's files `credentials` and `config`.

use crate::environment::{check_line, variable};
use anyhow::anyhow;
use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};
use std::{collections::BTreeMap, fs, sync::Arc};

/// The profile that `AWS_PROFILE` selects. Its keys are read for each request, so they can be
/// rotated without a restart.
#[derive(Debug)]
pub struct Profile {
    name: String,
    credentials_file: String,
    config_file: String,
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

    /// An optional setting, such as `region`. The credentials file takes precedence.
    pub fn setting(&self, key: &str) -> Option<String> {
        let sections = [
            (&self.credentials_file, self.name.clone()),
            (&self.config_file, format!("profile {}", self.name)),
            (&self.config_file, self.name.clone()),
        ];
        sections
            .into_iter()
            .find_map(|(file, name)| section(&fs::read_to_string(file).ok()?, &name).remove(key))
    }

    /// Reads the current keys.
    pub fn keys(&self) -> anyhow::Result<AwsCredential> {
        let place = format!("the profile {:?} in {}", self.name, self.credentials_file);
        let text = fs::read_to_string(&self.credentials_file);
        let text = text.map_err(|error| anyhow!("{place} can't be read: {error}"))?;
        let mut keys = section(&text, &self.name);
        let token = keys.remove("aws_session_token");
        let mut required = |key| {
            keys.remove(key)
                .ok_or_else(|| anyhow!("{place} is missing or has no {key}"))
        };
        let key_id = required("aws_access_key_id")?;
        for header in token.iter().chain([&key_id]) {
            check_line(&place, header)?;
        }
        Ok(AwsCredential {
            key_id,
            secret_key: required("aws_secret_access_key")?,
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

fn section(text: &str, name: &str) -> BTreeMap<String, String> {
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
        assert_eq!(section(text, "default")["aws_access_key_id"], "a");
        assert_eq!(section(text, "etcd")["aws_access_key_id"], "b=");
        assert!(section(text, "other").is_empty());
    }
}
