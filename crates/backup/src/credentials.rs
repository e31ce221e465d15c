//! Checks that credentials for an object store are set.
//!
//! Without credentials, `object_store` would ask the cloud's instance metadata service for the
//! credentials of the machine's role. The operator would not expect such a request to an address
//! outside the cluster.

use anyhow::anyhow;

/// The kinds of object stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3 and compatible servers.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// The accepted sets of environment variables. Any one complete set is enough. Error messages
/// suggest the first set, and the last set, which is the opt-in to using the machine's identity.
fn sufficient(provider: Provider) -> &'static [&'static [&'static str]] {
    match provider {
        Provider::S3 => &[
            &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
            &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
            &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
            &[
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ],
            &["AWS_METADATA_ENDPOINT"],
        ],
        Provider::Google => &[
            &["GOOGLE_APPLICATION_CREDENTIALS"],
            &["GOOGLE_SERVICE_ACCOUNT"],
            &["GOOGLE_SERVICE_ACCOUNT_KEY"],
            &["GCE_METADATA_HOST"],
        ],
        Provider::Azure => &[
            &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"],
            &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_SAS_KEY"],
            &[
                "AZURE_STORAGE_ACCOUNT_NAME",
                "AZURE_TENANT_ID",
                "AZURE_CLIENT_ID",
                "AZURE_CLIENT_SECRET",
            ],
            &[
                "AZURE_STORAGE_ACCOUNT_NAME",
                "AZURE_TENANT_ID",
                "AZURE_CLIENT_ID",
                "AZURE_FEDERATED_TOKEN_FILE",
            ],
            &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_MSI_ENDPOINT"],
        ],
    }
}

/// Fails unless the environment has a complete set of credentials. `is_set` returns whether a
/// variable has a value.
pub fn check(provider: Provider, is_set: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let sets = sufficient(provider);
    if sets.iter().any(|set| set.iter().all(|name| is_set(name))) {
        Ok(())
    } else {
        Err(anyhow!(
            "no credentials for the object store: set {}, or {} for a managed identity",
            sets[0].join(" and "),
            sets[sets.len() - 1].join(" and ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_never_looked_for_on_the_network() {
        for provider in [Provider::S3, Provider::Google, Provider::Azure] {
            let missing = check(provider, |_| false).unwrap_err().to_string();
            assert!(missing.contains(sufficient(provider)[0][0]), "{missing}");
            for set in sufficient(provider) {
                check(provider, |name| set.contains(&name)).unwrap();
            }
        }
        // `object_store` ignores an incomplete set, and would fall back to the metadata service.
        let half = |name: &str| name == "AWS_WEB_IDENTITY_TOKEN_FILE";
        assert!(check(Provider::S3, half).is_err());
    }
}
