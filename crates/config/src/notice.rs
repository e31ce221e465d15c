//! Warnings and errors about the configuration that are found before logging is set up.

/// A message about the configuration. `serve` logs it once logging is set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMessage {
    /// The message.
    pub text: String,
    /// The name and value of a structured log field, if the message has one.
    pub field: Option<(&'static str, String)>,
}

impl ConfigMessage {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            field: None,
        }
    }

    pub(super) fn with(
        text: impl Into<String>,
        field: &'static str,
        value: impl Into<String>,
    ) -> Self {
        Self {
            text: text.into(),
            field: Some((field, value.into())),
        }
    }
}

/// The message that etcd logs for any invalid configuration.
pub(super) fn invalid_config(error: impl Into<String>) -> ConfigMessage {
    ConfigMessage::with("failed to verify flags", "error", error)
}
