//! Configures the S3 client from flags, environment variables and an AWS profile, in this order of
//! precedence.

use crate::{
    aws_profile::{Profile, ProfileSettings},
    checksums::ChecksumsOnDemand,
    credentials::{self, Provider},
    environment::{check_line, check_url, settings, variable},
    error::store_error,
};
use anyhow::anyhow;
use object_store::{
    Certificate, ClientOptions,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
};
use std::{fs, sync::Arc};
use sternpost_text::pem;

/// Settings that override the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// The URL of a server other than Amazon's. Without a scheme, HTTPS is used.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
}

/// Creates the client of a bucket.
pub fn open(bucket: &str, options: &S3Options) -> anyhow::Result<ChecksumsOnDemand> {
    let missing = credentials::check(Provider::S3, |name| variable(name).is_some()).err();
    let profile = Profile::selected();
    // With credentials in variables, the default profile may describe an unrelated account.
    let is_named = ["AWS_PROFILE", "AWS_CONFIG_FILE"]
        .into_iter()
        .any(|it| variable(it).is_some());
    let of_profile = if missing.is_some() || is_named {
        profile.settings()?
    } else {
        ProfileSettings::default()
    };
    // A bulk deletion reports a missing or forbidden key only in the text of its error.
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    if let Some(file) = variable("AWS_CA_BUNDLE").or(of_profile.ca_bundle) {
        builder = builder.with_client_options(trusting(&file)?);
    }
    for (key, value) in settings("AWS_")? {
        builder = builder.with_config(key, value);
    }
    let region = options.region.clone();
    let region = region.or_else(|| {
        ["AWS_REGION", "AWS_DEFAULT_REGION"]
            .into_iter()
            .find_map(variable)
    });
    let region = region.or(of_profile.region);
    if let Some(region) = &region {
        check_line("the S3 region", region)?;
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = endpoint(options, of_profile.endpoint) {
        check_url("the S3 endpoint", &endpoint)?;
        // An endpoint such as `http://minio:9000` implicitly allows plain HTTP.
        if endpoint.starts_with("http://") {
            builder = builder.with_allow_http(true);
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    } else if let Some(region) = &region {
        check_url(
            "the S3 region",
            &format!("https://s3.{region}.amazonaws.com"),
        )?;
    }
    if let Some(missing) = missing {
        profile.keys().map_err(|why| anyhow!("{missing} ({why})"))?;
        builder = builder.with_credentials(Arc::new(profile));
    }
    ChecksumsOnDemand::new(builder.with_bucket_name(bucket)).map_err(store_error)
}

fn endpoint(options: &S3Options, of_profile: Option<String>) -> Option<String> {
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = options.endpoint.clone();
    let endpoint = endpoint.or_else(|| names.into_iter().find_map(variable));
    let mut endpoint = endpoint.or(of_profile)?;
    if !endpoint.contains("://") {
        endpoint.insert_str(0, "https://");
    }
    Some(endpoint)
}

/// Options for a client that trusts the CAs in `file` in addition to the system's.
fn trusting(file: &str) -> anyhow::Result<ClientOptions> {
    let content = fs::read(file).map_err(|error| anyhow!("the CA bundle {file}: {error}"))?;
    let authorities = pem::certificates(&content);
    let mut options = ClientOptions::new();
    for der in authorities.map_err(|error| anyhow!("the CA bundle {file} {error}"))? {
        options = options.with_root_certificate(Certificate::from_der(&der).map_err(store_error)?);
    }
    Ok(options)
}
