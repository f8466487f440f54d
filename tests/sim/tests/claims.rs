//! Locks and crews while servers fail, are cut off and restart, over the real actors and Raft in paused time.
//! The recorded histories of many programs must be linearizable.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tasuki_actors::{
    NodeHandle,
    handle::{ClaimSession, ClaimUpdate, JobProcess, Jobs},
};
use tasuki_core::{
    ids::{Epoch, ServerName},
    registry::{
        Author,
        claims::{ClaimId, ClaimStatus, ClaimTarget},
        level::KNOWN,
    },
};
use tasuki_sim::fake::{TestCluster, config, in_time, servers, until};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout_at},
};

const DETECT: Duration = Duration::from_secs(2);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

/// One period in which a program held a lock.
#[derive(Clone, Debug)]
struct Held {
    lock: usize,
    token: Epoch,
    /// When it requested the lock, was granted it, and last believed that it held it.
    asked: Instant,
    began: Instant,
    ended: Instant,
}

type History = Arc<Mutex<Vec<Held>>>;

fn lock(number: usize) -> ClaimTarget {
    ClaimTarget::Lock(format!("lock-{number}"))
}

async fn three() -> TestCluster {
    let cluster = TestCluster::form(config(3, DETECT)).await;
    cluster.until_whole().await;
    cluster.until("everybody reads it", |state| state.level() == KNOWN).await;
    cluster
}

/// A local or remote program that takes one lock after another until it is killed.
async fn program(node: NodeHandle, number: usize, history: History) {
    let by = || Author::Operator(format!("program {number}"));
    for round in number.. {
        let (which, asked) = (round % 2, Instant::now());
        let Ok(mut stay) = node.claim(by(), lock(which), String::new(), number.is_multiple_of(2)).await
        else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let mut held: Option<(usize, Instant)> = None;
        let enough = Duration::from_millis(20 + 130 * (round as u64 % 7));
        loop {
            let until = held.map_or_else(|| Instant::now() + DETECT * 10, |(_, began)| began + enough);
            let Ok(ClaimUpdate { word, .. }) = timeout_at(until, stay.next()).await else { break };
            match word {
                ClaimStatus::Waits(_) => assert!(held.is_none(), "who holds it does not wait for it again"),
                ClaimStatus::Lost => break,
                ClaimStatus::Yours { token, span } => {
                    // The latest time at which it may still assume the lock without further news.
                    let (now, mut history) = (Instant::now(), history.lock().unwrap());
                    let (at, _) = *held.get_or_insert_with(|| {
                        let token = token.unwrap();
                        history.push(Held { lock: which, token, asked, began: now, ended: now });
                        (history.len() - 1, now)
                    });
                    history[at].ended = now + span;
                }
            }
        }
        let Some((at, _)) = held else { continue };
        let now = Instant::now();
        history.lock().unwrap()[at].ended = now;
        let _it_may_be_lost_already = node.give_back(by(), stay.id()).await;
    }
}

/// Asserts that the history is linearizable in the order of the fencing tokens.
fn is_one_history(all: &[Held]) {
    for which in 0..2 {
        let mut of_one: Vec<&Held> = all.iter().filter(|held| held.lock == which).collect();
        of_one.sort_by_key(|held| held.token);
        for pair in of_one.windows(2) {
            let [first, second] = pair else { unreachable!() };
            assert!(first.token < second.token, "a token came twice: {first:?} {second:?}");
            assert!(first.ended <= second.began, "two held it at a time: {first:?} {second:?}");
        }
        for (at, later) in of_one.iter().enumerate() {
            for earlier in &of_one[..at] {
                // A request made after another program's grant must be granted later.
                assert!(earlier.asked <= later.began, "{earlier:?} {later:?}");
            }
        }
    }
}

struct Programs<'a> {
    cluster: &'a TestCluster,
    history: History,
    running: Vec<(ServerName, JoinHandle<()>)>,
}

impl Programs<'_> {
    fn start(&mut self, server: &ServerName) {
        let node = self.cluster.node(server).unwrap();
        for number in 0..4 {
            let running = tokio::spawn(program(node.clone(), number, self.history.clone()));
            self.running.push((server.clone(), running));
        }
    }

    /// The programs die with their node, or notice its death at once.
    fn end(&mut self, server: &ServerName) {
        let now = Instant::now();
        self.running.retain(|(on, running)| {
            if on == server {
                running.abort();
            }
            on != server
        });
        // Truncate all holds at this moment, because the history does not record which were theirs.
        self.history.lock().unwrap().iter_mut().for_each(|held| held.ended = held.ended.min(now));
    }

    async fn until_held(&self, more: usize) {
        let count = || self.history.lock().unwrap().len();
        let before = count();
        until("locks go round", || count() >= before + more).await;
    }
}

#[tokio::test(start_paused = true)]
async fn r41_clients_see_one_lock_history_even_when_leaders_and_holders_are_lost() {
    let cluster = three().await;
    let mut programs = Programs { cluster: &cluster, history: History::default(), running: Vec::new() };
    servers(&ALL).iter().for_each(|server| programs.start(server));
    programs.until_held(50).await;
    for round in 0..4 {
        let lost = if round % 2 == 0 { leader(&cluster).await } else { holder(&cluster).await };
        if matches!(round, 1 | 2) {
            // Its programs keep running and must detect the loss themselves.
            cluster.isolate(std::slice::from_ref(&lost));
            cluster.until("it is judged gone", |state| state.presence(&lost).is_some_and(|it| !it.up)).await;
            programs.until_held(20).await;
            cluster.heal();
            cluster.kill_node(&lost).await; // as its guard does
        } else {
            cluster.kill_machine(&lost).await;
        }
        programs.end(&lost);
        programs.until_held(20).await;
        cluster.boot(&lost).await;
        cluster.until_whole().await;
        programs.start(&lost);
        programs.until_held(20).await;
    }
    let history = programs.history.lock().unwrap().clone();
    println!("{} times a lock was held", history.len());
    is_one_history(&history);
}

async fn leader(cluster: &TestCluster) -> ServerName {
    until("somebody leads", || cluster.leader().is_some()).await;
    cluster.leader().unwrap()
}

/// The server of a program that holds a lock.
async fn holder(cluster: &TestCluster) -> ServerName {
    loop {
        let node = ALL.iter().find_map(|server| cluster.node(&(*server).into())).unwrap();
        if let Some(first) = node.state().claims.at(&lock(0)).first() {
            return first.server.clone();
        }
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crew_sees_its_members_come_and_go() {
    let cluster = three().await;
    let crew = || ClaimTarget::Crew("workers".into());
    let join = async |server: &str, near| {
        let node = cluster.node(&server.into()).unwrap();
        node.claim(Author::Operator("mei".into()), crew(), server.to_owned(), near).await.unwrap()
    };
    let mut kiki = join("kiki", true).await;
    let mut sees = async |expected: &[&str]| {
        in_time(&format!("the crew is {expected:?}"), async {
            loop {
                let all = kiki.next().await.all;
                if all.iter().map(|one| one.says.as_str()).eq(expected.iter().copied()) {
                    return;
                }
            }
        })
        .await;
    };
    sees(&["kiki"]).await;
    let (lala, far) = (join("lala", true).await, join("lala", false).await);
    let _mimi = join("mimi", true).await;
    sees(&["kiki", "lala", "lala", "mimi"]).await;
    drop(lala);
    sees(&["kiki", "lala", "mimi"]).await;
    drop(far);
    sees(&["kiki", "mimi"]).await;
    cluster.kill_machine(&"mimi".into()).await;
    sees(&["kiki"]).await;
}

fn operator() -> Author {
    Author::Operator("mei".into())
}

/// kiki holds lock 0 and lala waits for it.
async fn holder_and_waiter(cluster: &TestCluster, near: bool) -> (ClaimSession, ClaimSession) {
    let take = async |server: &str, near| {
        cluster.node(&server.into()).unwrap().claim(operator(), lock(0), String::new(), near).await.unwrap()
    };
    let mut holder = take("kiki", near).await;
    granted(&mut holder).await;
    (holder, take("lala", true).await)
}

async fn granted(stay: &mut ClaimSession) {
    in_time("the lock is granted", async {
        while !matches!(stay.next().await.word, ClaimStatus::Yours { .. }) {}
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn r41_a_remote_holder_keeps_its_last_renewal_through_a_disconnect_and_a_restart_of_the_node() {
    for restart in [false, true] {
        let cluster = three().await;
        let (holder, mut waiter) = holder_and_waiter(&cluster, false).await;
        let (kiki, id) = (cluster.node(&"kiki".into()).unwrap(), holder.id());
        assert!(cluster.node(&"lala".into()).unwrap().renew(waiter.id()).is_err(), "it only waits");
        // The validity that the stream promised has long expired.
        sleep(DETECT * 2).await;
        let until = Instant::now() + kiki.renew(id).unwrap();
        drop(holder);
        assert!(kiki.renew(id).is_err(), "its stream has ended");
        if restart {
            cluster.kill_node(&"kiki".into()).await;
            cluster.boot(&"kiki".into()).await;
        }
        granted(&mut waiter).await;
        assert!(Instant::now() > until, "restart: {restart}");
    }
}

/// A job that survives SIGKILL until the flag is cleared.
struct StuckJob(AtomicBool);

#[async_trait::async_trait]
impl Jobs for StuckJob {
    async fn confine(&self, _: ClaimId, _: Epoch, _: JobProcess) -> Result<bool, String> {
        Ok(true)
    }

    async fn end(&self, _: ClaimId) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) { Err("it waits for a disk".to_owned()) } else { Ok(()) }
    }
}

#[tokio::test(start_paused = true)]
async fn r41_a_lock_passes_on_only_when_its_job_is_gone() {
    let cluster = three().await;
    let (job, server) = (Arc::new(StuckJob(AtomicBool::new(true))), ServerName::from("kiki"));
    let kiki = cluster.node(&server).unwrap();
    kiki.set_jobs(job.clone());
    let (holder, mut waiter) = holder_and_waiter(&cluster, true).await;
    let process = Some(JobProcess { parent: 7, pid: 8 });
    assert!(kiki.confine(operator(), holder.id(), process).await.unwrap());
    let mut still_waits = async |after: &str| {
        sleep(DETECT * 5).await;
        assert_eq!(waiter.now().word, ClaimStatus::Waits(1), "after {after}");
    };

    assert!(kiki.give_back(operator(), holder.id()).await.is_err());
    still_waits("a release").await;
    drop(holder);
    still_waits("the holder's death").await;
    cluster.kill_node(&server).await;
    cluster.boot(&server).await;
    cluster.node(&server).unwrap().set_jobs(job.clone());
    still_waits("a restart of the node").await;
    job.0.store(false, Ordering::Relaxed);
    granted(&mut waiter).await;
}
