//! Configures the client of Azure Blob Storage from environment variables.

use crate::{
    credentials::{self, Provider},
    environment::{settings, variable},
    error::store_error,
};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};

/// Creates the client of a container.
pub fn open(container: &str) -> anyhow::Result<MicrosoftAzure> {
    credentials::check(Provider::Azure, |name| variable(name).is_some())?;
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in [
        settings::<AzureConfigKey>("IDENTITY_ENDPOINT")?,
        settings("AZURE_")?,
    ]
    .concat()
    {
        // As for S3, an `http://` endpoint implicitly allows plain HTTP.
        if key == AzureConfigKey::Endpoint && value.starts_with("http://") {
            builder = builder.with_allow_http(true);
        }
        builder = builder.with_config(key, value);
    }
    builder
        .with_container_name(container)
        .build()
        .map_err(store_error)
}
