//! Prometheus metrics and OpenTelemetry traces. Both only read, and follow the configuration in the registry.
//!
//! | module | purpose |
//! |---|---|
//! | `listen` | the HTTP listeners of `/metrics` |
//! | `scrape` | answers a scrape from this server's own knowledge |
//! | `metrics` | the names, labels and values |
//! | `exposition` | the text format |
//! | `outages` | counts finished outages, and decides when a trace is complete |
//! | `trace` | the spans of one failover |
//! | `otlp` | queues traces, and retries |
//! | `collector` | one request to the collector |

mod collector;
mod exposition;
mod listen;
mod metrics;
mod otlp;
mod outages;
mod scrape;
mod trace;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use tasuki_app::App;
use tasuki_core::ids::ServerName;

/// Serves metrics and sends traces while the configuration asks for them. Returns when the node has stopped;
/// dropping the future closes the listeners.
pub fn run(app: App, server: ServerName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let totals = Arc::new(Mutex::new(outages::Totals::default()));
        let (queue, exporting) =
            otlp::exporter(app.watch(), collector::Credentials::from_environment(), totals.clone());
        let scraper = scrape::Scraper::new(app.clone(), totals.clone());
        tokio::select! {
            () = listen::serve(app.watch(), &server, scraper) => {}
            () = outages::follow(app.watch(), &server, &totals, queue) => {}
            () = exporting => {}
        }
    })
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}
