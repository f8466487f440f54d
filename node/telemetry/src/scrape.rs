//! Answers scrapes. However many arrive, the text is built at most twice a second, and no other server is awaited.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tasuki_app::{App, Caller};
use tasuki_core::ids::ServerName;
use tokio::{task::spawn_blocking, time::Instant};

use crate::{lock, metrics, outages::Totals};

const CACHE_LIFETIME: Duration = Duration::from_millis(500);
/// Comparing clocks takes a connection to every server, so the interval grows with their number.
const CLOCK_INTERVAL_PER_SERVER: Duration = Duration::from_secs(20);

pub struct Scraper {
    app: App,
    totals: Arc<Mutex<Totals>>,
    clocks: Mutex<Clocks>,
    /// Locked while the text is built.
    cache: Mutex<Option<(Instant, Bytes)>>,
    /// Keeps waiting scrapes from taking a thread each.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Clocks {
    next_comparison: Option<Instant>,
    /// In seconds.
    offsets: BTreeMap<ServerName, f64>,
}

impl Scraper {
    pub fn new(app: App, totals: Arc<Mutex<Totals>>) -> Arc<Self> {
        let (clocks, cache, turn) = Default::default();
        Arc::new(Self { app, totals, clocks, cache, turn })
    }

    /// `None` only after a bug.
    pub async fn text(self: Arc<Self>) -> Option<Bytes> {
        let turn = self.turn.clone().lock_owned().await;
        let build = move || {
            let _turn = turn;
            self.cached_or_new()
        };
        spawn_blocking(build).await.ok()?
    }

    fn cached_or_new(self: &Arc<Self>) -> Option<Bytes> {
        let mut cache = lock(&self.cache);
        if let Some((_, text)) = cache.as_ref().filter(|(at, _)| at.elapsed() < CACHE_LIFETIME) {
            return Some(text.clone());
        }
        let seen = self.app.observe();
        let offsets = self.clock_offsets(&seen.server, seen.servers.len());
        let totals = lock(&self.totals).clone();
        let cluster = seen.state.settings.as_ref().map_or("", |settings| settings.value.name.as_str());
        let mut out = metrics::collect(&seen, &totals, &offsets);
        metrics::collect_services(&mut out, &self.app.observe_services(&seen));
        let io =
            seen.replicas.iter().filter_map(|it| Some((it.volume.as_str(), self.app.local_io(&it.volume)?)));
        metrics::collect_replica_io(&mut out, &io.collect::<Vec<_>>());
        let text = out.into_text(cluster, seen.server.as_str()).ok()?;
        Some(cache.insert((Instant::now(), text.into())).1.clone())
    }

    /// The last results. Starts the next comparison if it is due.
    fn clock_offsets(self: &Arc<Self>, me: &ServerName, servers: usize) -> BTreeMap<ServerName, f64> {
        let (mut clocks, now) = (lock(&self.clocks), Instant::now());
        if clocks.next_comparison.is_none_or(|due| now >= due) {
            let servers = u32::try_from(servers).unwrap_or(1).max(1);
            clocks.next_comparison = Some(now + CLOCK_INTERVAL_PER_SERVER * servers);
            tokio::spawn(self.clone().compare_clocks(me.clone()));
        }
        clocks.offsets.clone()
    }

    async fn compare_clocks(self: Arc<Self>, me: ServerName) {
        let clocks = self.app.cluster_clocks(&Caller::server(&me)).await.unwrap_or_default();
        let own = clocks.iter().find(|clock| clock.server == me).map_or(0, |clock| clock.ahead_us);
        let peers = clocks.into_iter().filter(|clock| clock.server != me && clock.problem.is_empty());
        let offsets = peers.map(|clock| (clock.server, clock.ahead_us.saturating_sub(own) as f64 / 1e6));
        lock(&self.clocks).offsets = offsets.collect();
    }
}
