//! When the certificates of a member expire.

use super::{Check, Samples};
use sternpost_proto::sternpostpb::Finding;

pub const CERTIFICATE_DAYS_MIN: i64 = 14;

/// The end of a certificate's validity.
#[derive(Clone, Debug)]
pub struct Expiry {
    /// The member's name.
    pub member: String,
    /// The flags that may name the certificate's file.
    pub file: String,
    /// Whether the certificate is that of a CA.
    pub is_ca: bool,
    /// The time in seconds since 1970.
    pub unix_secs: i64,
}

impl Expiry {
    /// The certificate that a member presents at its client URLs.
    pub fn served(member: &str, unix_secs: i64) -> Self {
        Self {
            member: member.to_owned(),
            file: "--cert-file".to_owned(),
            is_ca: false,
            unix_secs,
        }
    }

    /// The certificates and CAs that Sternpost's metrics show.
    pub(super) fn in_metrics(member: &str, metrics: &Samples) -> Vec<Self> {
        let mut all = Vec::new();
        for (kind, is_ca) in [("certificate", false), ("ca", true)] {
            let metric = format!("sternpost_tls_{kind}_expiry_timestamp_seconds");
            for (labels, ends) in metrics.series(&metric) {
                let side = if labels.contains("peer") { "peer-" } else { "" };
                all.push(Self {
                    member: member.to_owned(),
                    file: if is_ca {
                        format!("--{side}trusted-ca-file or --{side}cert-file")
                    } else {
                        format!("--{side}cert-file")
                    },
                    is_ca,
                    unix_secs: ends as i64,
                });
            }
        }
        all
    }

    /// A finding if the certificate expires soon.
    pub fn finding(&self) -> Option<Finding> {
        let what = if self.is_ca {
            format!("A CA in {}", self.file)
        } else {
            format!("The certificate in {}", self.file)
        };
        let days = (self.unix_secs as f64 - crate::unix_millis() as f64 / 1000.) / 86_400.;
        if days < 0. {
            let problem = format!("{what} has expired.");
            return Some(Check::CertificateExpired.at(&self.member, &problem));
        }
        let problem = format!("{what} expires in {days:.1} days.");
        (days < CERTIFICATE_DAYS_MIN as f64)
            .then(|| Check::CertificateExpires.at(&self.member, &problem))
    }
}
