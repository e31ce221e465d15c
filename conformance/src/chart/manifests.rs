//! Renders the chart, and finds objects in the result.

use crate::{binaries, snapshots};
use serde::Deserialize as _;
use serde_json::Value;
use std::path::PathBuf;

/// The name of the StatefulSet in the Helm release `my`.
pub const NAME: &str = "my-etcd";
/// The DNS name of the StatefulSet's headless service.
pub const DOMAIN: &str = "my-etcd-headless.default.svc.cluster.local";

/// The path of Helm. If Helm is not installed, prints a message and returns `None`.
pub fn helm() -> Option<PathBuf> {
    let helm = binaries::installed("helm");
    if helm.is_none() {
        crate::skip("the chart: Helm is missing");
    }
    helm
}

/// The chart's directory.
pub fn chart_dir() -> String {
    binaries::root().join("deploy/chart").display().to_string()
}

/// Kubernetes objects.
#[derive(Clone, Debug, Default)]
pub struct Manifests(pub Vec<Value>);

impl Manifests {
    /// Runs `helm template` with further arguments. On failure, returns Helm's error output.
    pub fn render(arguments: &[&str]) -> Result<Self, String> {
        Self::render_release("my", &chart_dir(), arguments)
    }

    /// Like [`Self::render`], for any release and chart.
    pub fn render_release(release: &str, chart: &str, arguments: &[&str]) -> Result<Self, String> {
        let password = binaries::root().join("conformance/tests/chart/password.yaml");
        let password = &format!("--values={}", password.display());
        let words = [
            &["template", release, chart, "--namespace=default", password],
            arguments,
        ]
        .concat();
        let output = snapshots::run(&helm().ok_or("Helm is missing")?, &words);
        match output.code {
            0 => Ok(Self::parse(&output.answer)),
            _ => Err(output.errors),
        }
    }

    /// Parses YAML documents.
    pub fn parse(text: &str) -> Self {
        let documents = serde_yaml_ng::Deserializer::from_str(text);
        Self(
            documents
                .map(|it| Value::deserialize(it).expect("valid YAML"))
                .collect(),
        )
    }

    /// All objects of a kind.
    pub fn all(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    /// The first object of a kind, which must exist.
    pub fn one(&self, kind: &'static str) -> &Value {
        self.all(kind).next().expect(kind)
    }
}

/// The items of a list that may be missing.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A field that must be a string.
pub(crate) fn text(field: &Value) -> &str {
    field.as_str().expect("the field is a string")
}
