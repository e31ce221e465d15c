//! Time and memory for ten thousand watches: first all on one stream, then each on a separate
//! stream of one connection.

use crate::budget::{Check, Limit, number};
use crate::load;
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::ReadValue;
use std::fmt::Write as _;
use std::time::Instant;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::usage;
use sternpost_conformance::work::watches::{Spread, Watches, put_all};

const WATCHES: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
struct Figures {
    create_secs: f64,
    kib_each: f64,
    events_secs: f64,
    kib_each_after: f64,
}

/// Measures both servers with one shared stream and with one stream per watch.
pub async fn section(options: &Options) -> Section {
    let watches = options.keys.unwrap_or(WATCHES);
    let mut text = format!(
        "{watches} watches, each on its own key. RSS is the growth of the server once it is idle; then each key is put once, \
         and each watch must deliver its event.\n\n\
         | watches on | server | created in, s | RSS of an idle watch, KiB | all events seen in, s | RSS of a watch then, KiB \
         |\n|---|---|---:|---:|---:|---:|\n"
    );
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for spread in [Spread::OneStream, Spread::OneConnection] {
        let mut etcd = None;
        if options.reference {
            let figures = measure(Kind::Etcd, spread, watches).await;
            row(&mut text, spread, "etcd", figures);
            etcd = Some(figures);
        }
        let ours = measure(Kind::Sternpost, spread, watches).await;
        row(&mut text, spread, "Sternpost", ours);
        if spread == Spread::OneConnection {
            let theirs = |of: ReadValue<Figures>| etcd.as_ref().map_or(f64::NAN, of);
            rows.push(Row {
                name: "many-watches",
                load: "10,000 watches, a stream each, on one connection".to_owned(),
                throughput: compare(
                    theirs(|figures| figures.events_secs),
                    ours.events_secs,
                    " s for an event to each",
                ),
                memory: compare(
                    theirs(|figures| figures.kib_each),
                    ours.kib_each,
                    " KiB each",
                ),
                ..Row::default()
            });
        }
        if let Some(etcd) = etcd {
            checks.push(Check::absolute(
                &format!(
                    "memory of an idle watch compared with etcd: {}",
                    spread.name()
                ),
                ours.kib_each / etcd.kib_each,
                "x",
                Limit::AtMost(1.0),
            ));
        }
    }
    Section {
        title: "Ten thousand watches".to_owned(),
        text,
        rows,
        checks,
    }
}

async fn measure(kind: Kind, spread: Spread, watches: u64) -> Figures {
    let target = Plan::new(kind).start();
    // Warm up on another connection. The first requests allocate memory that the server never
    // frees, and that memory must not be attributed to the watches.
    put_all(&target, watches).await;
    load::settle(&target).await;
    let before = usage::rss_anon_mib(target.pid());
    #[allow(clippy::cast_precision_loss)]
    let each = |rss: f64| (rss - before) * 1024.0 / watches as f64;
    let start = Instant::now();
    let mut opened = Watches::open(&target, spread, watches).await;
    let create_secs = start.elapsed().as_secs_f64();
    load::settle(&target).await;
    let kib_each = each(usage::rss_anon_mib(target.pid()));
    let start = Instant::now();
    opened.put_and_receive_all(&target).await;
    let events_secs = start.elapsed().as_secs_f64();
    load::settle(&target).await;
    let figures = Figures {
        create_secs,
        kib_each,
        events_secs,
        kib_each_after: each(usage::rss_anon_mib(target.pid())),
    };
    println!(
        "many watches, {}, {}: {figures:.2?}",
        spread.name(),
        kind.name()
    );
    figures
}

fn row(text: &mut String, spread: Spread, server: &str, figures: Figures) {
    let _ = writeln!(
        text,
        "| {} | {server} | {} | {} | {} | {} |",
        spread.name(),
        number(figures.create_secs),
        number(figures.kib_each),
        number(figures.events_secs),
        number(figures.kib_each_after)
    );
}
