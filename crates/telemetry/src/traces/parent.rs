//! Reads the caller's trace from the W3C headers `traceparent` and `tracestate`.

use http::{HeaderMap, HeaderName};
use opentelemetry::{
    Context,
    propagation::{Extractor, TextMapPropagator as _},
};
use opentelemetry_sdk::propagation::TraceContextPropagator;

/// Longer headers are ignored, because every queued span holds a copy of `tracestate`. The standard
/// asks for at least this length.
const HEADER_BYTES_MAX: usize = 512;

/// The context of the caller's span. It is empty if the headers are missing or malformed.
pub fn remote_parent(headers: &HeaderMap) -> Context {
    TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers))
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key)?.to_str().ok()?;
        (value.len() <= HEADER_BYTES_MAX).then_some(value)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry::trace::TraceContextExt as _;

    fn kept_state(state: &str) -> String {
        let mut headers = HeaderMap::new();
        let parent = format!("00-{:032x}-{:016x}-01", 1, 2);
        headers.insert("traceparent", parent.parse().unwrap());
        headers.insert("tracestate", state.parse().unwrap());
        let parent = remote_parent(&headers).span().span_context().clone();
        assert!(parent.is_sampled(), "{state}");
        parent.trace_state().header()
    }

    #[test]
    fn a_long_state_is_dropped_and_the_trace_continues() {
        assert_eq!(kept_state("a=1,b=2"), "a=1,b=2");
        assert_eq!(
            kept_state(&format!("a={0:0200},b={0:0200},c={0:0200}", 0)),
            ""
        );
    }

    #[test]
    fn no_short_state_ends_the_trace() {
        for number in 0..6usize.pow(5) {
            let letter = |place| ["", "a", "=", ",", "@", " "][number / 6usize.pow(place) % 6];
            kept_state(&(0..5).map(letter).collect::<String>());
        }
    }
}
