# shellcheck shell=bash source-path=SCRIPTDIR
# A mirrored disk.
. "$(dirname "$0")/common.sh"

cp /bin/true app
configure <<END
[[group]]
name = "db"
servers = ["kiki", "lala"]
startup = "manual"
resource = [{ name = "app", type = "exec", start = "$PWD/app" }]
END
form
mkdir mnt
truncate -s 16M {kiki,lala}.{data,meta}
in_sync() { await shows '("colour":"green".*){2}' mirror status; }
pin mirror create disk --group=db --data-area="$PWD/kiki.data" --metadata-area="$PWD/kiki.meta" mount="$PWD/mnt" \
  snapshot_before_resync=true \
  "per_server={ lala = { data = '$PWD/lala.data', metadata = '$PWD/lala.meta' } }"
await tasuki group start db --on=kiki --idempotent
in_sync
dd if=/dev/urandom of=mnt/file bs=4k count=20 oflag=sync status=none
chmod -x app
tasuki --json check --now >last || true
record check --now
pin status
await scrape 'tasuki_(mirror|rehearsal|file_system)_'
chmod +x app
tasuki check --now || true
pin mirror verify disk
pin mirror status
pin mirror detail disk
pin faces run clpmdstat -m disk
pin mirror snapshot db --name=one
pin mirror snapshot export db one
pin mirror snapshot list
pin mirror snapshot delete db one
pin mirror snapshot create db --name=two
tasuki mirror snapshot delete db two
# A paused resync lasts until it is stopped.
pin mirror pause disk
pin mirror rebuild disk --server=lala --full --no-wait
await shows '"link":"paused"' mirror status
pin mirror status
pin mirror differences disk
pin mirror stop disk
pin mirror resume disk
pin mirror rebuild disk --server=lala --full
in_sync
truncate -s 20M {kiki,lala}.data
pin mirror resize disk
in_sync
tasuki mirror pause disk
tasuki mirror rebuild disk --server=lala --full --no-wait
await shows '"disk":"inconsistent"' mirror status
tasuki group stop db
pin mirror snapshot revert db
pin mirror force disk --server=kiki --confirm='may lose data'
pin mirror status
