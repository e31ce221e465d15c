//! Converts the headers of an HTTP request to gRPC headers: token, metadata and deadline.

use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION};
use std::time::Duration;
use tonic::Status;

const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Prefix of the headers that are passed on as gRPC metadata.
const METADATA: &str = "grpc-metadata-";

/// Headers that belong to the gRPC protocol itself. Clients of the gateway can't set them.
const RESERVED_HEADERS: [&str; 8] = [
    "content-type",
    "grpc-encoding",
    "grpc-message",
    "grpc-message-type",
    "grpc-status",
    "grpc-timeout",
    "te",
    "user-agent",
];

/// The headers of the gRPC call. grpc-gateway also adds `grpcgateway-*` and `x-forwarded-*`, which
/// are omitted here because no method uses them.
pub fn grpc_headers(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut passed = HeaderMap::new();
    if let Some(given) = headers.get(TIMEOUT)
        && let Some(timeout) = timeout(given)?
    {
        passed.insert(TIMEOUT, timeout);
    }
    for (name, value) in headers {
        let metadata = name.as_str().strip_prefix(METADATA);
        let metadata = metadata.filter(|name| !RESERVED_HEADERS.contains(name));
        if *name == AUTHORIZATION {
            passed.append(AUTHORIZATION, value.clone());
        } else if let Some(Ok(name)) = metadata.map(HeaderName::try_from)
            && value
                .as_bytes()
                .iter()
                .all(|byte| matches!(byte, b' '..=b'~'))
        {
            passed.append(name, value.clone());
        }
    }
    Ok(passed)
}

/// Normalizes a timeout to gRPC's format, which has at most eight digits. Returns `None` if there
/// is no deadline. As in Go, a timeout of 0 means no deadline.
fn timeout(given: &HeaderValue) -> Result<Option<HeaderValue>, Status> {
    let text = String::from_utf8_lossy(given.as_bytes());
    let Some(nanos) = parse(&text) else {
        return Err(Status::invalid_argument(format!(
            "invalid grpc-timeout: {text}"
        )));
    };
    // A negative timeout expires immediately.
    let nanos = match nanos {
        0 => return Ok(None),
        nanos => nanos.max(0).unsigned_abs(),
    };
    let fits = |(_, unit): &(char, Duration)| nanos.div_ceil(unit.as_nanos()) < 100_000_000;
    let (letter, unit) = UNITS.into_iter().find(fits).unwrap_or(UNITS[5]);
    let amount = nanos.div_ceil(unit.as_nanos()).min(99_999_999);
    let timeout = HeaderValue::try_from(format!("{amount}{letter}"));
    Ok(Some(timeout.expect("digits and a letter are valid")))
}

/// Units in ascending order.
const UNITS: [(char, Duration); 6] = [
    ('n', Duration::from_nanos(1)),
    ('u', Duration::from_micros(1)),
    ('m', Duration::from_millis(1)),
    ('S', Duration::from_secs(1)),
    ('M', Duration::from_secs(60)),
    ('H', Duration::from_secs(3600)),
];

/// Parses a timeout as nanoseconds.
fn parse(text: &str) -> Option<i128> {
    let letter = text.chars().next_back()?;
    let (_, unit) = UNITS.into_iter().find(|(known, _)| *known == letter)?;
    let amount: i64 = text[..text.len() - 1].parse().ok()?;
    let unit = i128::try_from(unit.as_nanos()).ok()?;
    Some(i128::from(amount) * unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(name: &'static str, value: &[u8]) -> Result<Option<(String, String)>, String> {
        let headers = HeaderMap::from_iter([(
            HeaderName::from_static(name),
            HeaderValue::from_bytes(value).unwrap(),
        )]);
        let passed = grpc_headers(&headers).map_err(|status| status.message().to_owned())?;
        Ok(passed.iter().next().map(|(name, value)| {
            let value = value.to_str().unwrap().to_owned();
            (name.to_string(), value)
        }))
    }

    #[test]
    fn tokens_and_metadata_pass_and_framing_does_not() {
        let pair = |name: &str, value: &str| Ok(Some((name.to_owned(), value.to_owned())));
        assert_eq!(
            passed("authorization", b"x.1"),
            pair("authorization", "x.1")
        );
        assert_eq!(passed("grpc-metadata-token", b"x.1"), pair("token", "x.1"));
        assert_eq!(
            passed("grpc-metadata-hasleader", b"true"),
            pair("hasleader", "true")
        );
        for name in [
            "cookie",
            "token",
            "grpc-metadata-grpc-encoding",
            "grpc-metadata-te",
        ] {
            assert_eq!(passed(name, b"gzip"), Ok(None), "{name}");
        }
        assert_eq!(passed("grpc-metadata-x", b"\xff"), Ok(None));
    }

    #[test]
    fn timeouts_are_normalized_to_grpc_format() {
        for (given, timeout) in [
            ("5S", Some("5000000u")),
            ("100m", Some("100000u")),
            ("99999999n", Some("99999999n")),
            ("123456789n", Some("123457u")),
            ("-5S", Some("0n")),
            ("+1H", Some("3600000m")),
            ("0S", None),
            ("9223372036854775807H", Some("99999999H")),
        ] {
            let timeout = timeout.map(|timeout| ("grpc-timeout".to_owned(), timeout.to_owned()));
            assert_eq!(
                passed("grpc-timeout", given.as_bytes()),
                Ok(timeout),
                "{given}"
            );
        }
        for bad in ["S", "5", "5s", "1.5S", "5 S"] {
            let refusal = format!("invalid grpc-timeout: {bad}");
            assert_eq!(passed("grpc-timeout", bad.as_bytes()), Err(refusal));
        }
    }
}
