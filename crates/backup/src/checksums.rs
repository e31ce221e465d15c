//! Adds checksums to uploads if an S3 bucket demands them.
//!
//! A bucket with Object Lock refuses uploads without a checksum, while some compatible servers
//! refuse uploads with one. So a refused upload is repeated with a checksum, and if that succeeds,
//! all later uploads have one.

use crate::{error::status, recorded_upload::Bucket};
use async_trait::async_trait;
use futures_util::stream::BoxStream;
use http::StatusCode;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    aws::{AmazonS3, AmazonS3Builder, Checksum},
    list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore},
    multipart::{MultipartStore, PartId},
    path::Path,
};
use std::{fmt, sync::OnceLock};

/// An S3 client that learns from single uploads whether checksums are needed.
pub struct ChecksumsOnDemand {
    builder: AmazonS3Builder,
    configured: AmazonS3,
    with_checksums: OnceLock<AmazonS3>,
}

impl ChecksumsOnDemand {
    pub fn new(builder: AmazonS3Builder) -> Result<Self> {
        Ok(Self {
            configured: builder.clone().build()?,
            builder,
            with_checksums: OnceLock::new(),
        })
    }

    fn client(&self) -> &AmazonS3 {
        self.with_checksums.get().unwrap_or(&self.configured)
    }
}

impl Bucket for ChecksumsOnDemand {
    fn demands_checksums(&self) -> bool {
        self.with_checksums.get().is_some()
    }
}

#[async_trait]
impl ObjectStore for ChecksumsOnDemand {
    async fn put_opts(
        &self,
        path: &Path,
        data: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        match self
            .client()
            .put_opts(path, data.clone(), options.clone())
            .await
        {
            Err(refusal) if status(&refusal) == Some(StatusCode::BAD_REQUEST) => {
                let builder = self.builder.clone();
                let client = builder.with_checksum_algorithm(Checksum::SHA256).build()?;
                let put = client
                    .put_opts(path, data, options)
                    .await
                    .or(Err(refusal))?;
                self.with_checksums.get_or_init(|| client);
                Ok(put)
            }
            result => result,
        }
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.client().put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.client().get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.client().delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.client().list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.client().list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.client().copy_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartStore for ChecksumsOnDemand {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.client().create_multipart(path).await
    }

    async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        number: usize,
        data: PutPayload,
    ) -> Result<PartId> {
        self.client().put_part(path, id, number, data).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.client().complete_multipart(path, id, parts).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        self.client().abort_multipart(path, id).await
    }
}

#[async_trait]
impl PaginatedListStore for ChecksumsOnDemand {
    async fn list_paginated(
        &self,
        prefix: Option<&str>,
        options: PaginatedListOptions,
    ) -> Result<PaginatedListResult> {
        self.client().list_paginated(prefix, options).await
    }
}

impl fmt::Display for ChecksumsOnDemand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.configured)
    }
}

// Not derived, because the builder holds the secret key.
impl fmt::Debug for ChecksumsOnDemand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
