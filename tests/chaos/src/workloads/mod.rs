//! The clusters under test. All but `generated` are typed from the manual's own pages.

mod generated;
mod mariadb;
mod postgres_mirror;
mod postgres_replication;
mod proxy;
mod redis;

use std::{net::Ipv4Addr, path::Path};

use tasuki_tests::tutorial::{Host, Page};

use crate::{
    bystanders,
    cluster::Cluster,
    history::ALERTMANAGER,
    layout::Layout,
    receiver::{PORT, WEBHOOK_ADDRESS},
    samplers::alertmanager,
    subscriber,
};

pub static ALL: [Workload; 12] = [
    proxy::WORKLOAD,
    postgres_mirror::WORKLOAD,
    postgres_replication::WORKLOAD,
    postgres_replication::WITH_SUBSCRIBER,
    mariadb::WORKLOAD,
    mariadb::WITH_SPARE,
    mariadb::WITH_THREE_REPLICAS,
    mariadb::ON_SHARED_DISK,
    mariadb::FENCED,
    mariadb::FENCED_PAIR,
    redis::WORKLOAD,
    generated::WORKLOAD,
];

/// The machines begin with `TASUKI_OLDER_PROGRAM`, if that is set, and the action `upgrade` replaces it.
pub const MIXED_VERSIONS: &str = "mixed-versions";
/// The webhook's secret URL is in the configuration instead of a file.
const INLINE_URL: &str = "inline-url";
/// The mirrored disks have `acknowledge = "flush"`. It has no effect with [`MIXED_VERSIONS`].
const ACKNOWLEDGE_FLUSH: &str = "acknowledge-flush";
const WEBHOOK_TOKEN: &str = "quince-webhook-4711";
const CONFIG: &str = "/etc/tasuki/cluster.toml";
/// The virtual IP of the tutorials.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 88);
const PAIR: [&str; 2] = ["kiki", "lala"];
const TRIO: [&str; 3] = ["kiki", "lala", "momo"];
/// Only a smart or a fast shutdown logs this. An immediate one logs "database system is shut down" too.
const POSTGRES_STOPS: &str = "LOG:  shutting down";
const SECOND_POSTGRES: &str = "export PGDATA=$PWD PATH=/usr/lib/postgresql/15/bin:$PATH
as_postgres='setpriv --reuid postgres --regid postgres --clear-groups'
chown postgres .; rm -f postmaster.pid .s.PGSQL.*
[ -e PG_VERSION ] || $as_postgres initdb --no-sync --no-locale --wal-segsize 1
register instance
exec $as_postgres postgres -F -p 5433 -k $PWD -B 16 -N 5 -c autovacuum=off";

#[derive(Debug)]
pub struct Workload {
    pub name: &'static str,
    /// A machine named `ruru` is the witness.
    pub hosts: &'static [Host],
    /// Programs that the host must have.
    programs: &'static [&'static str],
    /// Paths of the host that each machine gets a copy of.
    pub copied: &'static [&'static str],
    /// Optional parts, of which each seed enables a subset.
    features: &'static [&'static str],
    /// Shell lines that call `register instance`, and execute an unmanaged instance of the service in the current
    /// directory, before `install`. Its command line must match no `Part`.
    second_instance: &'static str,
    /// Adds the services, disks and secrets for these features.
    describe: fn(&mut Layout, &Features<'_>),
    /// Takes fresh machines to a cluster whose services start.
    install: fn(&Cluster, &Features<'_>) -> Result<(), String>,
}

/// The enabled features.
struct Features<'a>(&'a [String]);

impl Features<'_> {
    fn has(&self, feature: &str) -> bool {
        self.0.iter().any(|enabled| enabled == feature)
    }
}

impl Workload {
    pub fn all_features(&self) -> impl Iterator<Item = &'static str> {
        // The previous release reports no lost slot, and accepts no third replica.
        let layout = self.layout(&[]);
        let mixed = (layout.publisher.is_none() && !layout.has_three_replicas()).then_some(MIXED_VERSIONS);
        self.features.iter().copied().chain(mixed).chain([INLINE_URL, ALERTMANAGER])
    }

    #[must_use]
    pub fn layout(&self, features: &[String]) -> Layout {
        let (witness, servers): (Vec<String>, _) =
            self.hosts.iter().map(|host| host.name.to_owned()).partition(|name| name == "ruru");
        let (witness, secrets) = (witness.into_iter().next(), vec![WEBHOOK_TOKEN.to_owned()]);
        let mut layout = Layout { servers, witness, secrets, ..Layout::default() };
        (self.describe)(&mut layout, &Features(features));
        layout
    }

    /// The error names the first program that this host lacks.
    pub fn check_host(&self) -> Result<(), String> {
        let mut programs = self.programs.iter().chain(&["/usr/sbin/nft", alertmanager::PROGRAM]);
        if let Some(program) = programs.find(|path| !Path::new(path).exists()) {
            return Err(format!("{program} is not installed"));
        }
        self.layout(&[]).publisher.map_or(Ok(()), |_| subscriber::bindir().map(drop))
    }

    pub(crate) fn install(&self, cluster: &Cluster, features: &[String]) -> Result<(), String> {
        // The journal then survives a power loss.
        let journal = "mkdir -p /var/log/journal && systemctl kill --signal=USR1 systemd-journald";
        cluster.machines.iter().try_for_each(|machine| cluster.prepare(machine, journal))?;
        cluster.adapt_units()?;
        bystanders::install(cluster, self.second_instance)?;
        (self.install)(cluster, &Features(features))
    }
}

pub fn find(name: &str) -> Result<&'static Workload, String> {
    let names = || ALL.iter().map(|workload| workload.name).collect::<Vec<_>>().join(", ");
    let found = ALL.iter().find(|workload| workload.name == name);
    found.ok_or_else(|| format!("there is no workload `{name}`; there are {}", names()))
}

/// Adds the webhook and the metrics to kiki's configuration, and types section 3 of a tutorial, which starts the
/// cluster. It leaves out the page's wait for a healthy cluster, which is round 0.
fn start_cluster(cluster: &Cluster, features: &Features<'_>, page: &Page) -> Result<(), String> {
    let url = format!("http://{WEBHOOK_ADDRESS}:{PORT}/hook?token={WEBHOOK_TOKEN}");
    cluster.prepare_servers(&format!("umask 077; echo '{url}' >/etc/tasuki/webhook.url"))?;
    let key = match features.has(INLINE_URL) {
        true => format!("url = \"{url}\""),
        false => "url_file = \"/etc/tasuki/webhook.url\"".to_owned(),
    };
    let mut sections = format!("[metrics]\n\n[notify.webhook]\n{key}");
    if features.has(ALERTMANAGER) {
        let url = format!("http://{WEBHOOK_ADDRESS}:{}/api/v2/alerts", alertmanager::PORT);
        sections +=
            &format!("\n\n[[notify.receiver]]\nname = \"pager\"\ntype = \"alertmanager\"\nurl = \"{url}\"");
    }
    cluster.prepare(cluster.machine("kiki"), &append(CONFIG, &sections))?;
    if features.has(ACKNOWLEDGE_FLUSH) && !features.has(MIXED_VERSIONS) {
        let add = r#"sed -i '/^type *= "mirror_disk"/a acknowledge = "flush"'"#;
        cluster
            .prepare(cluster.machine("kiki"), &format!("{add} {CONFIG} && grep -q ^acknowledge {CONFIG}"))?;
    }
    cluster.type_section(page, "## 3. ")
}

/// Forms a cluster of the workload's machines with these groups, as the tutorial with the same machines does.
fn form_cluster(cluster: &Cluster, features: &Features<'_>, groups: &str) -> Result<(), String> {
    let (sample, page) = match cluster.layout.witness {
        Some(_) => ("proxy", proxy::page()),
        None if cluster.layout.fences_ties() => ("postgres-replication", page_without_third_server()),
        None => ("postgres-replication", postgres_replication::page()),
    };
    // The sample's networks, servers and heartbeats precede its first resource.
    let mut edits = String::new();
    if cluster.layout.fences_ties() {
        edits += r#"-e '/^\[\[server\]\]/{N;/"momo"/{N;d}}' "#;
    }
    if cluster.layout.has_outlet {
        edits += r#"-e 's/^\[cluster\]/&\nfence = "outlet"/'"#;
    }
    let head = format!(
        "sed {edits} -e '/^\\[\\[resource\\]\\]/,$d' /usr/share/doc/tasuki/examples/{sample}.toml >{CONFIG}"
    );
    cluster.prepare(cluster.machine("kiki"), &format!("{head}\n{}", append(CONFIG, groups)))?;
    start_cluster(cluster, features, &page)
}

fn page_without_third_server() -> Page {
    postgres_replication::page().replace("tasuki cluster token --server momo\n", "").replace(
        "# momo\ntasuki cluster join 192.168.0.1:29001 10.1.0.85:29001 --server momo --token tasuki1.…\n\
         systemctl enable --now tasuki\n",
        "",
    )
}

/// A script that appends lines to a file.
pub(crate) fn append(path: &str, lines: &str) -> String {
    format!("cat >>{path} <<'END OF FILE'\n\n{lines}\nEND OF FILE\n")
}

/// A script that puts an empty file system on `/dev/sdb2`, and mounts it now and at every boot. It leaves itself in
/// `/etc/format-drive`, for a replaced drive. systemd ignores the devices of `/etc/fstab` in a container.
fn mount_own_disk(mount: &str, owner: &str) -> String {
    let unit = format!(
        "[Unit]\nBefore=tasuki.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart=-/sbin/fsck.ext4 -p /dev/sdb2\nExecStart=/bin/mount /dev/sdb2 {mount}\n\
         [Install]\nWantedBy=multi-user.target"
    );
    let format = format!(
        "mkfs.ext4 -q -b 4096 -J size=8 /dev/sdb2 && mkdir -p {mount} && systemctl enable --now drive &&
         rmdir {mount}/lost+found && chown {owner}: {mount} && chmod 700 {mount}"
    );
    let files = [append("/etc/systemd/system/drive.service", &unit), append("/etc/format-drive", &format)];
    format!("{}sh /etc/format-drive", files.concat())
}

/// Creates the user, the database and the table of a PostgreSQL client, on the server that has the primary.
fn create_postgres_ledger(cluster: &Cluster) -> Result<(), String> {
    let script = format!(
        "until ip address | grep -qw {ADDRESS} && su - postgres -c 'psql -c \"\"'; do sleep 0.2; done
         su - postgres -c \"psql -v ON_ERROR_STOP=1\" <<END
CREATE USER shop PASSWORD 'secret';
CREATE DATABASE shop OWNER shop;
\\c shop
SET ROLE shop;
CREATE TABLE ledger (number bigint PRIMARY KEY);
END"
    );
    cluster.prepare(cluster.machine("kiki"), &script)
}
