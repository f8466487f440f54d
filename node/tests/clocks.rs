//! Slewing a server's clock towards another's. The clock is simulated; the host's is not touched.

use std::{
    io,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_app::{App, Caller, Fleet, Role, clocks::ClockSample, ports::WallClock};
use tasuki_core::{ids::ServerName, wall_clock::RATE};
use tokio::time::{Instant, sleep};

use crate::support::{FakeNode, NoAuthority, Registry};

/// kiki's clock: its lag behind lala's, and the amount and start of the current slew.
struct Led(Mutex<(i64, i64, Instant)>);

impl Led {
    fn behind(&self) -> i64 {
        let mut now = self.0.lock().unwrap();
        let (behind, left, since) = *now;
        let most = i64::try_from(since.elapsed().as_millis()).unwrap() * RATE.cast_signed() / 1000;
        let done = left.clamp(-most, most);
        *now = (behind - done, left - done, Instant::now());
        now.0
    }
}

impl WallClock for Led {
    fn lead(&self, by_us: i64) -> io::Result<()> {
        self.behind();
        self.0.lock().unwrap().1 = by_us;
        Ok(())
    }
}

/// lala, whose clock is accurate.
struct Lala(Arc<Led>);

#[async_trait]
impl Fleet for Lala {
    async fn check_there(
        &self,
        _: &ServerName,
        _: &[IpAddr],
        _: u16,
        _: &str,
        _: tasuki_core::ids::Revision,
    ) -> Result<tasuki_app::ports::LocalCheck, String> {
        Err("it is not asked".to_owned())
    }

    async fn clock_there(&self, server: &ServerName, _: &[IpAddr], _: u16) -> Result<ClockSample, String> {
        assert_eq!(server.as_str(), "lala");
        let kept_by = "chronyd".to_owned();
        Ok(ClockSample { ahead_us: self.0.behind(), error_us: 200, kept_by, ..ClockSample::default() })
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_follows_a_synchronised_one_and_reports_until_when() {
    let clock = Arc::new(Led(Mutex::new((1_000_000, 0, Instant::now()))));
    let node = FakeNode::new(Registry::running(), true);
    let fleet = Arc::new(Lala(clock.clone()));
    let app = App::new(node, fleet, Arc::new(NoAuthority), PathBuf::from("/"));
    let (app, following) = app.with_clock(clock.clone());
    let follows = tokio::spawn(following.run());
    let by = Caller { name: "mei".into(), role: Role::Viewer };
    sleep(Duration::from_secs(200)).await;
    assert_eq!((clock.behind(), app.clock_here(&by).unwrap().follows.as_str()), (1_000_000, ""), "it waits");
    sleep(Duration::from_secs(200)).await;
    let clocks = app.cluster_clocks(&by).await.unwrap();
    let own = &clocks[0];
    assert_eq!((own.follows.as_str(), own.kept_by.as_str()), ("lala", "Tasuki"));
    assert!((1700..2000).contains(&own.right_in_s), "{own:?}");
    sleep(Duration::from_secs(2000)).await;
    let own = app.clock_here(&by).unwrap();
    assert!(clock.behind().abs() < 3000 && own.right_in_s == 0 && own.follows == "lala", "{own:?}");
    follows.abort();
}
