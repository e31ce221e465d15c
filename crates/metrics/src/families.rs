//! The macro that declares a group of metrics.

/// The type that a method of `Builder` returns.
macro_rules! family {
    (counter) => {
        prometheus::IntCounter
    };
    (counters) => {
        prometheus::IntCounterVec
    };
    (gauge) => {
        prometheus::IntGauge
    };
    (gauges) => {
        prometheus::IntGaugeVec
    };
    (histogram) => {
        prometheus::Histogram
    };
    (histograms) => {
        prometheus::HistogramVec
    };
    (bulk_histogram) => {
        $crate::bulk::BulkHistogram
    };
    (requests) => {
        $crate::requests::RequestDurations
    };
    (outcomes) => {
        $crate::requests::OutcomeDurations
    };
    (clients) => {
        $crate::requests::ClientRequests
    };
}

/// Declares a struct of metrics. Each row gives a field name, the `Builder` method that creates the
/// metric, and the metric's name. A row's doc comment is also the help text, so it must be one
/// line.
macro_rules! families {
    (
        $(#[$group_doc:meta])*
        $group:ident {
            $(
                #[doc = $help:literal]
                $field:ident: $method:ident($name:literal $(, $argument:expr)*);
            )+
        }
    ) => {
        $(#[$group_doc])*
        pub struct $group {
            $(
                #[doc = $help]
                pub $field: $crate::families::family!($method),
            )+
        }

        impl $group {
            pub(super) fn new(add: &Builder<'_>) -> Self {
                Self { $($field: add.$method($name, $help.trim_ascii() $(, $argument)*),)+ }
            }
        }
    };
}

pub(super) use {families, family};
